//go:build linux

package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	function  = "shop"
	bucket    = "kv"
	manifest  = "[state.kv]\n"
	valueSize = 100
)

// client sends bucket requests to a node's admin socket over persistent connections. The node passes them to the same
// code as a guest's requests.
type client struct{ *admin.Client }

func newClient(dir node.Dir) client {
	socket := admin.SocketPath(dir.Socket())
	return client{admin.NewClient(&http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
		MaxIdleConnsPerHost: writers,
	}, socket)}
}

func (c client) put(ctx context.Context, function, key string) error {
	return c.do(ctx, http.MethodPut, function, key, make([]byte, valueSize))
}

func (c client) get(ctx context.Context, function, key string) error {
	return c.do(ctx, http.MethodGet, function, key, nil)
}

func (c client) do(ctx context.Context, method, function, key string, value []byte) error {
	r, err := http.NewRequest(method, "http://bucket/"+key, bytes.NewReader(value))
	if err != nil {
		return err
	}
	resp, err := c.Bucket(ctx, function, bucket, r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// timeEach calls f n times and returns the durations.
func timeEach(n int, f func(i int) error) (took []time.Duration, err error) {
	for i := 0; i < n && err == nil; i++ {
		began := time.Now()
		err = f(i)
		took = append(took, time.Since(began))
	}
	return took, err
}

// await calls try until it succeeds, for up to a minute.
func await(ctx context.Context, try func() error) error {
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		if err := try(); err == nil || ctx.Err() != nil || time.Since(began) > time.Minute {
			return err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
