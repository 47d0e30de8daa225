// Package control is how members of a cluster ask one another: requests over the control connections of the mesh,
// bodies that must keep coming, and waits for what the View says. It knows no question: each has its paths with the
// package that asks it. It starts no goroutine that outlives a call.
package control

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

// Bounds of what members are asked.
const (
	AskTime   = 3 * time.Second // for one node to answer
	MaxAnswer = 16 << 20        // bytes of an answer
	askAtOnce = 16
)

// Askable says whether a node may answer a question about what is on it; else why not.
func Askable(p *perigee.Peer) error {
	if p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect {
		return fmt.Errorf("node is %s", p.State)
	}
	return nil
}

// AskAll has ask called for each of the members, or for one, a bounded number at a time. Members that are down
// are not asked: their error says so. only may be "".
func AskAll(ctx context.Context, members []gossip.Member, only perigee.NodeID, ask func(ctx context.Context, p *perigee.Peer) error, failed func(p *perigee.Peer, err error)) error {
	tokens := make(chan struct{}, askAtOnce)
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

// Get sends a GET to a member. The answer is bounded by the caller.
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

// Fetch sends a GET to a member, and returns a whole answer.
func Fetch(ctx context.Context, to http.RoundTripper, path string) ([]byte, error) {
	resp, err := Get(ctx, to, path)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(io.LimitReader(resp.Body, MaxAnswer))
}

// Post posts a body to a member, and returns a whole answer.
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
