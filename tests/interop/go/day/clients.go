package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const serializable = "serializable reads"

// The values do not fit into one packet.
var padding = strings.Repeat(" ", 2000)

// A call is a put of a unique value, a read, or a probe.
type call struct {
	client     string
	instance   int
	isPut      bool
	start, end float64
	err        error
	revision   int64
	term       uint64
	value      string
}

// A watcher has the events of a watch as calls that end with their arrival.
type watcher struct {
	name   string
	member int
	events []call
	ends   int
}

// The record has everything that the clients have seen.
var record struct {
	sync.Mutex
	calls, probes []call
	watchers      []*watcher
	wrong         []string
}

type sender func(context.Context, *call) error

func sendCalls(client string, deadline float64, instances int, send sender) {
	repeat(callsPerSecond, func(number int) {
		c := call{client: client, instance: number % instances, start: now(), value: fmt.Sprint(client, number)}
		c.isPut = number%2 == 0 && client != serializable
		ctx, cancel := within(deadline)
		defer cancel()
		c.err = send(ctx, &c)
		c.end = now()
		record.Lock()
		defer record.Unlock()
		record.calls = append(record.calls, c)
	})
}

func withGo(clients []*clientv3.Client, options ...clientv3.OpOption) sender {
	return func(ctx context.Context, c *call) error {
		if c.isPut {
			response, err := clients[c.instance].Put(ctx, key, c.value+padding)
			if err == nil {
				c.revision, c.term = response.Header.Revision, response.Header.RaftTerm
			}
			return err
		}
		response, err := clients[c.instance].Get(ctx, key, options...)
		if c.value = ""; err == nil && len(response.Kvs) > 0 {
			c.revision, c.value = response.Kvs[0].ModRevision, string(bytes.TrimSpace(response.Kvs[0].Value))
		}
		return err
	}
}

func fetch(ctx context.Context, method, url string, body []byte) ([]byte, error) {
	request := must(http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body)))
	if settings.Token != "" {
		request.Header.Set("Authorization", settings.Token)
	}
	response, err := web.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%d: %.150s", response.StatusCode, body)
	}
	return body, err
}

// withJSON repeats nothing.
func withJSON(ctx context.Context, c *call) error {
	method, request := "range", map[string][]byte{"key": []byte(key)}
	if c.isPut {
		method, request["value"] = "put", []byte(c.value+padding)
	}
	body, err := fetch(ctx, "POST", settings.Endpoints[c.instance]+"/v3/kv/"+method, must(json.Marshal(request)))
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
	if c.isPut {
		c.revision = response.Header.Revision
	}
	for _, kv := range response.Kvs {
		c.revision, c.value = kv.Revision, string(bytes.TrimSpace(kv.Value))
	}
	return nil
}

func probe(number int) {
	c := call{client: []string{"/livez", "/readyz"}[number%2], instance: number % len(settings.Endpoints), start: now()}
	ctx, cancel := within(5)
	defer cancel()
	_, c.err = fetch(ctx, "GET", settings.Endpoints[c.instance]+c.client, nil)
	record.Lock()
	defer record.Unlock()
	// etcd 3.5.1 has neither path.
	if c.err != nil && !strings.HasPrefix(c.err.Error(), "404") {
		record.probes = append(record.probes, c)
	}
}

// watch resumes where its watch ends. The versions of the key show whether events are missing, repeated or reordered.
func watch(name string, member int, client *clientv3.Client, parent context.Context, next int64) {
	w := &watcher{name: name, member: member}
	record.Lock()
	record.watchers = append(record.watchers, w)
	record.Unlock()
	var version int64
	for ; ; time.Sleep(500 * time.Millisecond) {
		ctx, cancel := context.WithCancel(parent)
		hasStarted := false
		for response := range client.Watch(ctx, key, clientv3.WithRev(next), clientv3.WithCreatedNotify()) {
			record.Lock()
			hasStarted = hasStarted || response.Created
			for _, event := range response.Events {
				kv := event.Kv
				if kv.ModRevision < next || version > 0 && kv.Version != version+1 {
					text := "%s at %d: version %d at revision %d follows version %d and revision %d"
					record.wrong = append(record.wrong, fmt.Sprintf(text, name, member, kv.Version, kv.ModRevision, version, next-1))
				}
				version, next = kv.Version, kv.ModRevision+1
				w.events = append(w.events, call{end: now(), revision: kv.ModRevision, value: string(bytes.TrimSpace(kv.Value))})
				if settings.RequestsProgress && version%20 == 0 {
					go client.RequestProgress(ctx)
				}
			}
			if response.CompactRevision > 0 {
				version, next = 0, response.CompactRevision
			} else if response.IsProgressNotify() {
				next = max(next, response.Header.Revision+1)
			}
			record.Unlock()
		}
		cancel()
		if hasStarted {
			record.Lock()
			w.ends++
			record.Unlock()
		}
	}
}

type lock struct {
	client  string
	session *concurrency.Session
}

func acquire(name string, number int, client *clientv3.Client) lock {
	session := must(concurrency.NewSession(client, concurrency.WithTTL(10)))
	must(0, concurrency.NewMutex(session, fmt.Sprint(name, number)).Lock(context.Background()))
	return lock{name, session}
}
