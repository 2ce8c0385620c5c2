// Program day runs the clients of one scenario of `cargo xtask long never-worse`.
// The argument is the settings as JSON. It prints "ready" when the scenario begins, and a report as JSON after it.
//
// Elections are random, so a client with one endpoint exists once for each member, and the report has their sums.
package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// All times are seconds since the start of the scenario.
var settings struct {
	Endpoints []string
	// With TLS and users: the certificate of the authority, and the password and a token of root.
	Authority, Password, Token string
	Load                       string
	// Those of the clients with all endpoints, with one, and behind the balancer.
	Deadlines [3]float64
	// The start and the end of each fault.
	Faults [][2]float64
	End    float64
	// False if a member reports progress before its events, as etcd 3.5 does.
	RequestsProgress bool
}

const (
	key = "key"
	// The rate of each kind of client.
	callsPerSecond = 2
	// The longest time for which calls may run after the end.
	overtime = 5
)

var (
	began   time.Time
	running sync.WaitGroup
	secure  *tls.Config
	web     http.Client
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func now() float64 { return time.Since(began).Seconds() }

func at(seconds float64) time.Time { return began.Add(time.Duration(seconds * float64(time.Second))) }

// within returns a context with a deadline. Servers see the whole deadline, even if the scenario ends first.
func within(seconds float64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithDeadline(context.Background(), at(now()+seconds))
	timer := time.AfterFunc(time.Until(at(settings.End+overtime)), cancel)
	return ctx, func() { timer.Stop(); cancel() }
}

func connect(endpoints ...string) *clientv3.Client {
	config := clientv3.Config{Endpoints: endpoints, TLS: secure, Logger: zap.NewNop()}
	// The default pause between two connections is random, and grows to two minutes. That would hide the servers' times.
	pauses := backoff.Config{BaseDelay: time.Second, Multiplier: 1, MaxDelay: time.Second}
	config.DialOptions = []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: 20 * time.Second})}
	if settings.Password != "" {
		config.Username, config.Password = "root", settings.Password
	}
	return must(clientv3.New(config))
}

// balancer returns an endpoint that passes connections to the members in turn, starting with `next`. It skips closed ports.
func balancer(next int) string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() {
		for {
			near := must(listener.Accept())
			var far net.Conn
			for attempt := 0; far == nil && attempt < len(settings.Endpoints); attempt, next = attempt+1, next+1 {
				far, _ = net.Dial("tcp", must(url.Parse(settings.Endpoints[next%len(settings.Endpoints)])).Host)
			}
			if far == nil {
				near.Close()
				continue
			}
			go func() { io.Copy(far, near); far.Close() }()
			go func() { io.Copy(near, far); near.Close() }()
		}
	}()
	return must(url.Parse(settings.Endpoints[0])).Scheme + "://" + listener.Addr().String()
}

func isActive(time float64) bool {
	switch settings.Load {
	case "Idle":
		return int(time)%25 >= 20 || time > settings.End-5
	case "Bursts":
		return int(time)%4 == 0 || time > settings.End-5
	}
	return true
}

// repeat starts `action` at a fixed rate while the load is active, whether earlier ones have ended or not.
func repeat(perSecond float64, action func(number int)) {
	running.Go(func() {
		for number := 0; float64(number)/perSecond < settings.End; number++ {
			if start := float64(number) / perSecond; isActive(start) {
				time.Sleep(time.Until(at(start)))
				running.Go(func() { action(number) })
			}
		}
	})
}

// writeLargeValues writes up to 10 MB a second until the last fault ends.
func writeLargeValues(clients []*clientv3.Client) {
	value := make([]byte, 1_000_000)
	must(rand.Read(value))
	text, pausedUntil := string(value), make([]float64, len(clients))
	for number := 0; now() < lastFaultEnd(); number++ {
		time.Sleep(100 * time.Millisecond)
		for offset := range clients {
			if member := (number + offset) % len(clients); now() >= pausedUntil[member] {
				ctx, cancel := within(1)
				if _, err := clients[member].Put(ctx, "large", text); err != nil {
					pausedUntil[member] = now() + 10
				}
				cancel()
				break
			}
		}
	}
}

func main() {
	must(0, json.Unmarshal([]byte(os.Args[1]), &settings))
	if settings.Authority != "" {
		secure = &tls.Config{RootCAs: x509.NewCertPool()}
		secure.RootCAs.AppendCertsFromPEM([]byte(settings.Authority))
	}
	web.Transport = &http.Transport{TLSClientConfig: secure.Clone(), MaxIdleConnsPerHost: 8}
	all := []*clientv3.Client{connect(settings.Endpoints...)}
	var single, balanced []*clientv3.Client
	for number, endpoint := range settings.Endpoints {
		single, balanced = append(single, connect(endpoint)), append(balanced, connect(balancer(number)))
	}
	first := must(all[0].Put(context.Background(), key, "first")).Header.Revision
	var locks []lock
	for name, clients := range map[string][]*clientv3.Client{"all endpoints": all, "one endpoint": single, "balancer": balanced} {
		for number := range single {
			client := clients[number%len(clients)]
			if name == "all endpoints" {
				client = connect(settings.Endpoints...)
			}
			locks = append(locks, acquire(name, number, client))
		}
	}

	began = time.Now()
	fmt.Println("ready")
	sendCalls("all endpoints", settings.Deadlines[0], 1, withGo(all))
	sendCalls("all endpoints, patient", 60, 1, withGo([]*clientv3.Client{connect(settings.Endpoints...)}))
	sendCalls("one endpoint", settings.Deadlines[1], len(single), withGo(single))
	sendCalls("balancer", settings.Deadlines[2], len(single), withGo(balanced))
	sendCalls("JSON", 10, len(single), withJSON)
	sendCalls(serializable, 5, len(single), withGo(single, clientv3.WithSerializable()))
	repeat(1, probe)
	for member, client := range single {
		go watch("watch", member, client, context.Background(), first)
		go watch("watch with leader", member, client, clientv3.WithRequireLeader(context.Background()), first)
	}
	if settings.Load == "LargeValues" {
		go writeLargeValues(single)
	}
	var lateness float64
	for now() < settings.End {
		before := now()
		time.Sleep(250 * time.Millisecond)
		lateness += max(0, now()-before-0.3)
	}
	running.Wait()
	time.Sleep(500 * time.Millisecond)
	record.Lock()
	must(0, json.NewEncoder(os.Stdout).Encode(evaluate(locks, lateness)))
}
