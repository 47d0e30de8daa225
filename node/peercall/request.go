// Package peercall has helpers for requests between nodes over the mesh's control connections, for bodies with idle
// timeouts, and for waiting on changes of the View. The endpoints are defined by the packages that use them. No
// goroutine outlives the call that started it.
package peercall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
)

// Limits for requests to peers.
const (
	AskTime               = 3 * time.Second // timeout per node
	MaxAnswer             = 16 << 20        // maximum response size in bytes
	maxConcurrentRequests = 16
)

// Askable returns an error if a node is down and should not be queried.
func Askable(p *perigee.Peer) error {
	if p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect {
		return fmt.Errorf("node is %s", p.State)
	}
	return nil
}

// AskAll calls ask for each member with limited concurrency, or for a single member if only is set. Members that are
// down are reported to failed without being queried.
func AskAll(ctx context.Context, members []gossip.Member, only perigee.NodeID, ask func(ctx context.Context, p *perigee.Peer) error, failed func(p *perigee.Peer, err error)) error {
	tokens := make(chan struct{}, maxConcurrentRequests)
	found := false
	var all sync.WaitGroup
	defer all.Wait()
	for _, m := range members {
		p := m.Peer
		if only != "" && p.ID != only {
			continue
		}
		found = true
		if err := Askable(p); err != nil {
			failed(p, err)
			continue
		}
		tokens <- struct{}{}
		all.Go(func() {
			defer func() { <-tokens }()
			ctx, cancel := context.WithTimeoutCause(ctx, AskTime, fmt.Errorf("no response within %v", AskTime))
			defer cancel()
			if err := ask(ctx, p); err != nil {
				if ctx.Err() != nil {
					err = context.Cause(ctx)
				}
				failed(p, err)
			}
		})
	}
	if !found {
		return fmt.Errorf("there is no node %q: `perigee node ls` lists them", only)
	}
	return nil
}

// Get sends a GET request to a peer. The caller must limit how much of the body it reads.
func Get(ctx context.Context, to http.RoundTripper, path string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee"+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := to.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		if resp.StatusCode == http.StatusNotFound {
			return nil, errors.New("the node's version does not support this request")
		}
		b, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		return nil, fmt.Errorf("%s: %s", resp.Status, b)
	}
	return resp, nil
}

// Fetch sends a GET request to a peer and returns the response body.
func Fetch(ctx context.Context, to http.RoundTripper, path string) ([]byte, error) {
	resp, err := Get(ctx, to, path)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(io.LimitReader(resp.Body, MaxAnswer))
}

// Post sends a POST request to a peer and returns the response body.
func Post(ctx context.Context, to http.RoundTripper, path string, body []byte) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := to.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, MaxAnswer+1))
	switch {
	case err != nil:
		return nil, err
	case len(b) > MaxAnswer:
		return nil, fmt.Errorf("the response to %s exceeds %d bytes", path, MaxAnswer)
	case resp.StatusCode/100 != 2:
		return nil, fmt.Errorf("%s: %s: %.200s", path, resp.Status, b)
	}
	return b, nil
}
