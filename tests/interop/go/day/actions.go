package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const key = "key"

var (
	// The values do not fit into one packet.
	padding = strings.Repeat(" ", 2000)
	// These leases outlast the scenario.
	longLeases [2]clientv3.LeaseID
	lastNumber atomic.Int64
)

// An action is a kind of call.
type action struct {
	name string
	// An action with several requests needs more time than the shortest timeout of a client.
	timeoutMin float64
	send       func(*client, context.Context, *call) error
}

var (
	put              = action{"Put", 0, (*client).put}
	read             = action{"Read", 0, readWith()}
	serializableRead = action{"SerializableRead", 0, readWith(clientv3.WithSerializable())}
	jsonPut          = action{"Put", 0, (*client).sendJSON}
	jsonRead         = action{"Read", 0, (*client).sendJSON}
	renewal          = action{"Renewal", 5, (*client).renew}
	newWatch         = action{"NewWatch", 30, (*client).receiveOneEvent}
	handover         = action{"Handover", 30, (*client).handOver}
	newConnection    = action{"NewClient", 30, (*client).listMembers}
)

func unique() string { return fmt.Sprint(lastNumber.Add(1)) }

func (c *client) run(a action) {
	result := c.unfinishedCall(a.name, now())
	ctx, cancel := within(max(c.timeout, a.timeoutMin))
	defer cancel()
	err := a.send(c, ctx, result)
	result.finish(now(), err)
	addCall(result)
}

func (c *call) setHeader(header *pb.ResponseHeader) {
	c.Member = position(slices.Index(settings.IDs, header.MemberId))
	c.Revision = header.Revision
}

func (c *client) put(ctx context.Context, result *call) error {
	value := unique()
	response, err := c.etcd.Put(context.WithValue(ctx, memberKey{}, result), key, value+padding)
	if err == nil {
		result.setHeader(response.Header)
		result.state = &state{result.Revision, value}
	}
	return err
}

func readWith(options ...clientv3.OpOption) func(*client, context.Context, *call) error {
	return func(c *client, ctx context.Context, result *call) error {
		response, err := c.etcd.Get(context.WithValue(ctx, memberKey{}, result), key, options...)
		if err == nil {
			result.setHeader(response.Header)
			result.state = &state{}
			for _, kv := range response.Kvs {
				*result.state = stateOf(kv.ModRevision, kv.Value)
			}
		}
		return err
	}
}

func (c *client) renew(ctx context.Context, _ *call) error {
	_, err := c.etcd.KeepAliveOnce(ctx, longLeases[0])
	return err
}

// receiveOneEvent watches from the current revision on a new stream, and waits for the event of a put.
func (c *client) receiveOneEvent(ctx context.Context, result *call) error {
	stream := clientv3.NewWatcher(c.etcd)
	defer stream.Close()
	name := "watched/" + unique()
	for response := range stream.Watch(ctx, name, clientv3.WithCreatedNotify()) {
		if response.Err() != nil || len(response.Events) > 0 {
			return response.Err()
		}
		if response.Created {
			result.setHeader(response.Header)
			if _, err := c.etcd.Put(ctx, name, ""); err != nil {
				return err
			}
		}
	}
	return cmp.Or(ctx.Err(), errors.New("the watch has ended"))
}

// A notifyingWatcher reports that a lock has started to wait.
type notifyingWatcher struct {
	clientv3.Watcher
	onWatch func()
}

func (w notifyingWatcher) Watch(ctx context.Context, key string, options ...clientv3.OpOption) clientv3.WatchChan {
	w.onWatch()
	return w.Watcher.Watch(ctx, key, options...)
}

// handOver passes a new lock from one session to another, which waits for it on a new stream.
func (c *client) handOver(ctx context.Context, _ *call) error {
	waiting, startWaiting := context.WithCancel(ctx)
	defer startWaiting()
	view := clientv3.NewCtxClient(ctx)
	view.KV = c.etcd.KV
	view.Lease = c.etcd.Lease
	view.Watcher = notifyingWatcher{clientv3.NewWatcher(c.etcd), startWaiting}
	defer view.Watcher.Close()
	name := "passed/" + unique()
	var locks []*concurrency.Mutex
	for _, lease := range longLeases {
		session, err := concurrency.NewSession(view, concurrency.WithLease(lease))
		if err != nil {
			return err
		}
		session.Orphan()
		locks = append(locks, concurrency.NewMutex(session, name))
	}
	if err := locks[0].Lock(ctx); err != nil {
		return err
	}
	acquired := make(chan error, 1)
	go func() { acquired <- locks[1].Lock(ctx) }()
	select {
	case err := <-acquired:
		if err == nil {
			addWrong("%v: the lock %s has two holders", c.identity, name)
		}
		return err
	case <-waiting.Done():
	}
	// The watch should exist before its event.
	time.Sleep(20 * time.Millisecond)
	if err := locks[0].Unlock(ctx); err != nil {
		return err
	}
	return <-acquired
}

// listMembers is the first call of a new client with the same settings.
func (c *client) listMembers(ctx context.Context, _ *call) error {
	etcd, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer etcd.Close()
	_, err = etcd.MemberList(ctx)
	return err
}

func (c *client) fetch(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	request := must(http.NewRequestWithContext(ctx, method, settings.Endpoints[c.Instance]+path, bytes.NewReader(body)))
	if settings.Token != "" {
		request.Header.Set("Authorization", settings.Token)
	}
	response, err := web.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%d: %.150q", response.StatusCode, body)
	}
	return body, err
}

// sendJSON repeats nothing.
func (c *client) sendJSON(ctx context.Context, result *call) error {
	path := "/v3/kv/range"
	request := map[string][]byte{"key": []byte(key)}
	if result.Action == "Put" {
		path = "/v3/kv/put"
		request["value"] = []byte(unique() + padding)
	}
	body, err := c.fetch(ctx, "POST", path, must(json.Marshal(request)))
	if err != nil {
		return err
	}
	var response struct {
		Header struct {
			Revision int64 `json:",string"`
		}
		Kvs []struct {
			Revision int64 `json:"mod_revision,string"`
			Value    []byte
		}
	}
	must(0, json.Unmarshal(body, &response))
	result.state = &state{}
	if result.Action == "Put" {
		*result.state = stateOf(response.Header.Revision, request["value"])
	}
	for _, kv := range response.Kvs {
		*result.state = stateOf(kv.Revision, kv.Value)
	}
	return nil
}

func probe(path string) action {
	return action{"Probe", 0, func(c *client, ctx context.Context, _ *call) error {
		_, err := c.fetch(ctx, "GET", path, nil)
		return err
	}}
}
