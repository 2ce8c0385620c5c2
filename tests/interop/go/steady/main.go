// Program steady sends calls at a fixed rate with etcd's client, which has its default settings. It also holds a lock
// and a watch. It prints "ready", runs for a minute, prints "loaded", and then prints its results as JSON.
//
// Its arguments are the endpoints. The first is that of the member with the fault.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
)

const (
	calls    = 12000
	period   = 5 * time.Millisecond
	deadline = 5 * time.Second
	// Calls that start after this time must not fail.
	settled = 10 * time.Second
	// The values do not fit into one packet.
	padding = 2000
	key     = "key"
)

// A call is a put of the value with its number, or a read.
type call struct {
	isPut      bool
	start, end time.Duration
	member     peer.Peer
	failed     bool
	revision   int64
	value      string
}

type callKey struct{}

// recordMember notes the member of a call's last attempt.
func recordMember(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		options = append(options, grpc.Peer(&c.member))
	}
	return invoke(ctx, method, request, reply, conn, options...)
}

func must[T any](value T, err error) T {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	return value
}

func (c *call) run(client *clientv3.Client, began time.Time) {
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), callKey{}, c), deadline)
	defer cancel()
	c.start = time.Since(began)
	if c.isPut {
		response, err := client.Put(ctx, key, c.value+strings.Repeat(" ", padding))
		if c.failed = err != nil; !c.failed {
			c.revision = response.Header.Revision
		}
	} else {
		response, err := client.Get(ctx, key)
		if c.failed = err != nil; !c.failed {
			c.revision, c.value = response.Kvs[0].ModRevision, strings.TrimSpace(string(response.Kvs[0].Value))
		}
	}
	c.end = time.Since(began)
}

// watch returns the values of the key by their revisions, up to the value "last". It resumes where a watch ends.
func watch(client *clientv3.Client, next int64) map[int64]string {
	values := map[int64]string{}
	for {
		ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.Background()))
		for response := range client.Watch(ctx, key, clientv3.WithRev(next)) {
			for _, event := range response.Events {
				value := strings.TrimSpace(string(event.Kv.Value))
				values[event.Kv.ModRevision], next = value, event.Kv.ModRevision+1
				if value == "last" {
					cancel()
					return values
				}
			}
		}
		cancel()
		time.Sleep(100 * time.Millisecond)
	}
}

// check returns the first reason why the order of the revisions is no linearization of the calls.
func check(all []call, values map[int64]string) string {
	revisions := map[string]int64{}
	for revision, value := range values {
		if other, isKnown := revisions[value]; isKnown {
			return fmt.Sprintf("%q was written at %d and at %d", value, other, revision)
		}
		revisions[value] = revision
	}
	succeeded := slices.DeleteFunc(slices.Clone(all), func(c call) bool { return c.failed })
	for _, c := range succeeded {
		if values[c.revision] != c.value {
			return fmt.Sprintf("the watch has %q instead of %q at %d", values[c.revision], c.value, c.revision)
		}
		for _, earlier := range succeeded {
			if earlier.end < c.start && (earlier.revision > c.revision || c.isPut && earlier.revision == c.revision) {
				return fmt.Sprintf("revision %d follows %d", c.revision, earlier.revision)
			}
		}
	}
	return ""
}

func main() {
	endpoints, background := os.Args[1:], context.Background()
	options := []grpc.DialOption{grpc.WithChainUnaryInterceptor(recordMember)}
	client := must(clientv3.New(clientv3.Config{Endpoints: endpoints, DialOptions: options, Logger: zap.NewNop()}))
	session := must(concurrency.NewSession(client, concurrency.WithTTL(10)))
	lock := concurrency.NewMutex(session, "lock")
	must(0, lock.Lock(background))
	first := must(client.Put(background, key, "first")).Header.Revision
	watched := make(chan map[int64]string)
	go func() { watched <- watch(client, first) }()

	fmt.Println("ready")
	all, began := make([]call, calls), time.Now()
	var running sync.WaitGroup
	for number := range all {
		time.Sleep(time.Until(began.Add(time.Duration(number) * period)))
		all[number] = call{isPut: number%2 == 0, value: fmt.Sprint(number)}
		running.Go(func() { all[number].run(client, began) })
	}
	running.Wait()
	fmt.Println("loaded")

	for last := (call{isPut: true, value: "last", failed: true}); last.failed; {
		last.run(client, began)
	}
	result := struct {
		Failed, FailedLate, FailedAtHealthy int
		P99Millis                           int64
		KeptLock                            bool
		Violation                           string
	}{Violation: check(all, <-watched), KeptLock: must(client.Get(background, lock.Key())).Count == 1}
	select {
	case <-session.Done():
		result.KeptLock = false
	default:
	}
	var times []time.Duration
	for _, c := range all {
		times = append(times, c.end-c.start)
		if c.failed {
			result.Failed++
			if c.start >= settled {
				result.FailedLate++
			}
			if c.member.Addr != nil && c.member.Addr.String() != endpoints[0] {
				result.FailedAtHealthy++
			}
		}
	}
	slices.Sort(times)
	result.P99Millis = times[len(times)*99/100].Milliseconds()
	must(0, json.NewEncoder(os.Stdout).Encode(result))
}
