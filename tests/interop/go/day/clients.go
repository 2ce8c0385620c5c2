package main

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
)

const (
	oneEndpoint  = "OneEndpoint"
	allEndpoints = "AllEndpoints"
	balanced     = "Balanced"
)

// An identity names a client. The instance of a client with one endpoint is the position of its member.
type identity struct {
	Client   string `json:"client"`
	Instance int    `json:"instance"`
}

type client struct {
	identity
	timeout   float64
	endpoints []string
	etcd      *clientv3.Client
}

// newClient returns a client that is connected.
func newClient(name identity, timeout float64, endpoints ...string) *client {
	c := &client{identity: name, timeout: timeout, endpoints: endpoints}
	c.etcd = must(c.connect(context.Background(), grpc.WithContextDialer(c.dialer()), grpc.WithChainUnaryInterceptor(recordMember)))
	must(c.etcd.Get(context.Background(), key))
	return c
}

// connect uses the defaults of etcd's client. A client that can reach several members also sets the keepalive.
func (c *client) connect(ctx context.Context, options ...grpc.DialOption) (*clientv3.Client, error) {
	config := clientv3.Config{Context: ctx, Endpoints: c.endpoints, TLS: secure, Logger: zap.NewNop(), DialOptions: options}
	if c.Client != oneEndpoint {
		// gRPC permits no shorter period.
		config.DialKeepAliveTime = 10 * time.Second
		config.DialKeepAliveTimeout = 2 * time.Second
	}
	if settings.Password != "" {
		config.Username = "root"
		config.Password = settings.Password
	}
	return clientv3.New(config)
}

// position converts the result of a search among the members.
func position(index int) *int {
	if index < 0 {
		return nil
	}
	return &index
}

func memberAt(address string) *int {
	return position(slices.IndexFunc(settings.Endpoints, func(url string) bool { return strings.HasSuffix(url, address) }))
}

type memberKey struct{}

// recordMember notes the member of a call's last attempt, if the context has a call under memberKey.
func recordMember(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	var remote peer.Peer
	err := invoke(ctx, method, request, reply, conn, append(slices.Clip(options), grpc.Peer(&remote))...)
	if result, ok := ctx.Value(memberKey{}).(*call); ok && remote.Addr != nil {
		result.Member = memberAt(remote.Addr.String())
	}
	return err
}

// dialer records each series of attempts to connect as one call, which ends with the first received byte.
func (c *client) dialer() func(context.Context, string) (net.Conn, error) {
	unfinished := map[string]*call{}
	hasConnected := map[string]bool{}
	return func(ctx context.Context, address string) (net.Conn, error) {
		record.Lock()
		if hasConnected[address] && unfinished[address] == nil {
			unfinished[address] = c.unfinishedCall("Reconnect", now())
			unfinished[address].Member = memberAt(address)
			record.calls = append(record.calls, unfinished[address])
		}
		record.Unlock()
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		return observedConn{conn, sync.OnceFunc(func() {
			record.Lock()
			defer record.Unlock()
			hasConnected[address] = true
			if series := unfinished[address]; series != nil {
				series.finish(now(), nil)
				delete(unfinished, address)
			}
		})}, nil
	}
}

type observedConn struct {
	net.Conn
	onData func()
}

func (conn observedConn) Read(buffer []byte) (int, error) {
	length, err := conn.Conn.Read(buffer)
	if length > 0 {
		conn.onData()
	}
	return length, err
}
