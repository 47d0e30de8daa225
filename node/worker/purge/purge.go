// Package purge lets a function remove its own responses from the caches of all gateways, as cache.purge does on Workers.
//
// A guest posts {"tags": [...]} to http://purge.cache.internal/. Without tags, all of its responses are removed. The
// response is "ok", or else the reason for a failure.
//
// A function may purge after every write, and only users can sign the records of `perigee cache purge`. These purges are
// therefore messages, and are not stored. Caches are in memory, so a gateway that restarts needs none. Run repeats the
// purges that a gateway has missed.
package purge

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/peercall"
)

// Host is the address of the service for guests.
const Host = "purge.cache.internal"

const (
	// maxTags limits the work of a gateway, which searches its cache for each tag. More tags purge the whole function.
	maxTags         = 100
	maxMessageBytes = 1 << 20

	sendTimeout = time.Second // the guest waits this long for a gateway that does not answer
	retryDelay  = time.Second
)

// Config connects a Service to its node. All fields are required.
type Config struct {
	Self     perigee.NodeID
	View     func() *perigee.View
	Control  func(perigee.NodeID) http.RoundTripper
	MayCache func(*perigee.Function, perigee.NodeClaims, *perigee.Regions) bool // other nodes do not see the tags
	Drop     func(perigee.PurgeMatch)                                           // purges this node's cache
}

// Service sends and receives purges.
type Service struct {
	cfg Config

	mu     sync.Mutex
	missed map[delivery]bool
}

// delivery is a purge of a function on one gateway.
type delivery struct {
	node     perigee.NodeID
	function string
}

type message struct {
	Tags []string `json:"tags,omitempty"`
}

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg: cfg, missed: map[delivery]bool{}} }

// ForGuest returns the service for the guests of a function.
func (s *Service) ForGuest(function string) http.Handler {
	return s.handler(func(r *http.Request, m message) {
		// The write that caused the purge stays, even if its client leaves.
		s.purge(context.WithoutCancel(r.Context()), function, m)
	})
}

// ForPeers returns the handler of POST /purges/{function}.
func (s *Service) ForPeers() http.HandlerFunc {
	return s.handler(func(r *http.Request, m message) {
		s.drop(r.PathValue("function"), m)
	})
}

func (s *Service) handler(apply func(*http.Request, message)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var m message
		if err := json.NewDecoder(io.LimitReader(r.Body, maxMessageBytes)).Decode(&m); err != nil {
			http.Error(w, "read the purge: "+err.Error(), http.StatusBadRequest)
			return
		}
		if len(m.Tags) > maxTags {
			m.Tags = nil
		}

		apply(r, m)
		_, _ = io.WriteString(w, "ok") // the caller may have left
	}
}

func (s *Service) drop(function string, m message) {
	if len(m.Tags) == 0 {
		s.cfg.Drop(perigee.PurgeMatch{Function: function})
	}
	for _, tag := range m.Tags {
		s.cfg.Drop(perigee.PurgeMatch{Function: function, Tag: tag})
	}
}

// purge returns once each gateway has applied the purge or is due to get it later.
func (s *Service) purge(ctx context.Context, function string, m message) {
	v := s.cfg.View()
	fn := v.Desired.Functions[function]
	if fn == nil { // the first deploy has not finished
		return
	}

	var gateways []delivery
	for id, peer := range v.Observed.Nodes {
		switch {
		case !s.cfg.MayCache(fn, peer.NodeClaims, v.Desired.Regions):
		case id == s.cfg.Self:
			s.drop(function, m)
		default:
			gateways = append(gateways, delivery{id, function})
		}
	}
	s.deliver(ctx, gateways, m)
}

// deliver sends a message concurrently, and notes the deliveries that have failed.
func (s *Service) deliver(ctx context.Context, list []delivery, m message) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()

	var all sync.WaitGroup
	for _, d := range list {
		all.Go(func() {
			if s.send(ctx, d, m) != nil {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.missed[d] = true
			}
		})
	}
	all.Wait()
}

func (s *Service) send(ctx context.Context, d delivery, m message) error {
	v := s.cfg.View()
	peer := v.Observed.Nodes[d.node]
	isObsolete := peer == nil || v.Desired.Revoked[d.node] || v.Desired.Functions[d.function] == nil
	if isObsolete {
		return nil
	}
	if err := peercall.Askable(peer); err != nil {
		return err
	}

	body, _ := json.Marshal(m) // strings always encode
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/purges/"+d.function, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := s.cfg.Control(d.node).RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}

// Run repeats missed purges until ctx is done. It purges whole functions, so that a long outage leaves no list of tags.
func (s *Service) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		backoff.Sleep(ctx, retryDelay)

		s.mu.Lock()
		list := slices.Collect(maps.Keys(s.missed))
		clear(s.missed)
		s.mu.Unlock()

		// A node that stops makes a last attempt.
		s.deliver(context.WithoutCancel(ctx), list, message{})
	}
	return nil
}
