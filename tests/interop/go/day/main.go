// Program day runs the clients of one scenario of `cargo xtask long never-worse`.
//
// The argument is the settings as JSON. The program prints "ready" when the scenario starts, and all calls as JSON
// after it. It checks the results of the calls. The caller knows the faults, and checks their times.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// All times are seconds since the start of the scenario.
var settings struct {
	// The URL and the id of each voter.
	Endpoints []string
	IDs       []uint64
	Balancer  string
	// With TLS and users: the certificate of the authority, and the password and a token of root.
	Authority, Password, Token string
	Load                       string
	// Additional puts and reads of the first client with all endpoints, for each second.
	ExtraCalls float64
	// Those of the clients with all endpoints, with one, and behind the balancer.
	Timeouts [3]float64
	LeaseTTL int
	// No call starts after End, and the remaining ones are canceled after Overtime more seconds.
	End, Overtime float64
	// True if a member is etcd 3.5.1. It lacks /readyz and /livez, and reports progress before its events.
	HasOldEtcd bool
}

var (
	began   = time.Now()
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

// within returns a context with a timeout. Servers see the whole timeout, even if the scenario ends first.
func within(seconds float64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithDeadline(context.Background(), at(now()+seconds))
	timer := time.AfterFunc(time.Until(at(settings.End+settings.Overtime)), cancel)
	return ctx, func() { timer.Stop(); cancel() }
}

func isActive(time float64) bool {
	switch settings.Load {
	case "Idle":
		return int(time)%20 >= 15 || time > settings.End-5
	case "Bursts":
		return int(time)%3 == 0 || time > settings.End-5
	}
	return true
}

// repeat starts the actions in turn at a fixed rate while the load is active, whether earlier ones have ended or not.
func (c *client) repeat(perSecond float64, actions ...action) {
	running.Go(func() {
		turn := 0
		for start := 0.0; start < settings.End; start += 1 / perSecond {
			if isActive(start) {
				time.Sleep(time.Until(at(start)))
				if turn%len(actions) == 0 {
					// In a fixed order, round robin could send an action to the same member each time.
					rand.Shuffle(len(actions), func(a, b int) { actions[a], actions[b] = actions[b], actions[a] })
				}
				next := actions[turn%len(actions)]
				running.Go(func() { c.run(next) })
				turn++
			}
		}
	})
}

// writeLargeValues writes up to 10 MB a second, and more in total than a member may buffer for its store.
func writeLargeValues(clients []*client) {
	value := make([]byte, 1_000_000)
	must(rand.NewChaCha8([32]byte{}).Read(value))
	text := string(value)
	pausedUntil := make([]float64, len(clients))
	for number := range 320 {
		time.Sleep(time.Until(at(float64(number) / 10)))
		for offset := range clients {
			if member := (number + offset) % len(clients); now() >= pausedUntil[member] {
				ctx, cancel := within(1)
				if _, err := clients[member].etcd.Put(ctx, "large", text); err != nil {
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
	preparation := time.AfterFunc(time.Minute, func() { log.Fatal("the cluster does not serve without faults") })
	background := context.Background()
	clients := []*client{
		newClient(identity{allEndpoints, 0}, settings.Timeouts[0], settings.Endpoints...),
		newClient(identity{allEndpoints, 1}, 60, settings.Endpoints...),
	}
	var single []*client
	for member, endpoint := range settings.Endpoints {
		single = append(single, newClient(identity{oneEndpoint, member}, settings.Timeouts[1], endpoint))
		// The balancer chooses the members in turn, so each one gets a client.
		clients = append(clients, single[member], newClient(identity{balanced, member}, settings.Timeouts[2], settings.Balancer))
	}
	for number := range longLeases {
		longLeases[number] = must(clients[0].etcd.Grant(background, 3600)).ID
	}
	first := must(clients[0].etcd.Put(background, key, "first")).Header.Revision
	preparation.Stop()

	began = time.Now()
	fmt.Println("ready")
	for _, c := range clients {
		c.repeat(1, put, read)
		c.repeat(1, renewal, newWatch, serializableRead, handover)
		go c.holdLock()
		// The response names the member of a client behind the balancer, also on an idle day.
		go c.run(serializableRead)
		go c.watch(clientv3.WithRequireLeader(background), first)
	}
	for member, c := range single {
		go c.watch(background, first)
		go c.observeLocks(first)
		plain := &client{identity: identity{"Json", member}, timeout: 10}
		plain.repeat(0.5, jsonPut, jsonRead)
		if !settings.HasOldEtcd {
			plain.repeat(0.25, probe("/livez"), probe("/readyz"))
		}
		c.repeat(0.1, newConnection)
	}
	clients[0].repeat(0.5, newConnection)
	clients[len(clients)-1].repeat(0.5, newConnection)
	if settings.ExtraCalls > 0 {
		clients[0].repeat(settings.ExtraCalls, put, read)
	}
	if settings.Load == "LargeValues" {
		go writeLargeValues(single)
	}
	var lateness float64
	for now() < settings.End {
		before := now()
		time.Sleep(250 * time.Millisecond)
		lateness = max(lateness, now()-before-0.25)
	}
	running.Wait()
	for now() < settings.End+settings.Overtime && !watchesAreCurrent() {
		time.Sleep(100 * time.Millisecond)
	}
	must(0, json.NewEncoder(os.Stdout).Encode(finalReport(lateness)))
}
