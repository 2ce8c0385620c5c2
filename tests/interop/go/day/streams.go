package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	heldPrefix = "held/"
	retryPause = 500 * time.Millisecond
)

// A watcher has the events of a watch that lasts for the whole scenario.
type watcher struct {
	*client
	events []event
}

type event struct {
	state
	arrival float64
	// True if a compaction has removed the events before this one.
	followsGap bool
}

// watch resumes where its watch ends. The versions of the key show whether events are missing, repeated or reordered.
func (c *client) watch(parent context.Context, next int64) {
	w := &watcher{client: c}
	record.Lock()
	record.watchers = append(record.watchers, w)
	record.Unlock()
	var version int64
	for isCompacted := false; ; time.Sleep(retryPause) {
		ctx, cancel := context.WithCancel(parent)
		for response := range c.etcd.Watch(ctx, key, clientv3.WithRev(next)) {
			for _, received := range response.Events {
				kv := received.Kv
				if kv.ModRevision < next || !isCompacted && kv.Version != version+1 {
					text := "%v: the event of version %d at revision %d follows version %d and revision %d"
					addWrong(text, c.identity, kv.Version, kv.ModRevision, version, next-1)
				}
				record.Lock()
				w.events = append(w.events, event{stateOf(kv.ModRevision, kv.Value), now(), isCompacted})
				record.Unlock()
				version = kv.Version
				next = kv.ModRevision + 1
				isCompacted = false
				if !settings.HasOldEtcd && version%20 == 0 {
					go c.etcd.RequestProgress(ctx)
				}
			}
			switch {
			case response.CompactRevision > 0:
				isCompacted = true
				next = response.CompactRevision
			case response.IsProgressNotify():
				next = max(next, response.Header.Revision+1)
			case response.Err() != nil && c.Client == oneEndpoint:
				// The other clients can meet a faulty member, and must then open a new watch.
				c.addFailure("Event", response.Err())
			}
		}
		cancel()
	}
}

// holdLock keeps a lock, and acquires a new one after each loss.
func (c *client) holdLock() {
	for ; ; time.Sleep(retryPause) {
		session, err := concurrency.NewSession(c.etcd, concurrency.WithTTL(settings.LeaseTTL))
		if err != nil {
			continue
		}
		lock := concurrency.NewMutex(session, fmt.Sprint(heldPrefix, unique()))
		if lock.Lock(session.Ctx()) != nil {
			session.Orphan()
			continue
		}
		record.holders.Store(lock.Key(), c.identity)
		<-session.Done()
		record.holders.Delete(lock.Key())
		c.addFailure("HoldLock", errors.New("the session has ended"))
	}
}

// observeLocks reports a lock that is free for another client while its holder still relies on it.
func (c *client) observeLocks(first int64) {
	for response := range c.etcd.Watch(context.Background(), heldPrefix, clientv3.WithPrefix(), clientv3.WithRev(first), clientv3.WithFilterPut()) {
		for _, deletion := range response.Events {
			// The holder counts from the response to its renewal, and checks its lease once a second.
			time.AfterFunc(2*time.Second, func() {
				if holder, isHeld := record.holders.LoadAndDelete(string(deletion.Kv.Key)); isHeld {
					addWrong("%v holds a lock that is free at %.1f s", holder, now())
				}
			})
		}
	}
}
