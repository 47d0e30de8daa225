package state

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// NATS says where the buckets are whose manifest has store = "nats". They have no home: each node asks the operator's
// cluster itself.
type NATS struct {
	engine.RemoteConfig      // without servers, requests for such buckets are refused
	Local               bool // they are like all others, as in perigee dev
}

// remote is such a bucket.
type remote struct{ *engine.RemoteBucket }

// inNATS reports whether a bucket is in the operator's cluster.
func (s *Service) inNATS(m *perigee.Manifest, name string) bool {
	return m.State[name].Store == perigee.StoreNATS && !s.cfg.NATS.Local
}

// NeedsHome reports whether a function with the manifest keeps something on the nodes.
func (s *Service) NeedsHome(m *perigee.Manifest) bool {
	return m.KeepsState() || s.cfg.NATS.Local && len(m.State) > 0
}

// declaredInNATS returns the declaration of the bucket that a request addresses, or nil if the bucket is on the nodes.
func (s *Service) declaredInNATS(ctx context.Context, function, name string) *perigee.Bucket {
	declared := declarationFrom(ctx)
	if declared == nil {
		if m, _ := s.manifestFor(s.cfg.View(), function, name); m != nil {
			declared = new(m.State[name])
		}
	}
	if declared == nil || declared.Store != perigee.StoreNATS || s.cfg.NATS.Local {
		return nil
	}
	return declared
}

// remote returns a bucket of the operator's cluster.
func (s *Service) remote(function, name string, declared perigee.Bucket) (remote, error) {
	if rule, ok := mayHave(s.cfg.View(), function, s.cfg.Self); !ok {
		return remote{}, &problem{http.StatusForbidden, fmt.Sprintf("%s may not have state of %s (%s): ask through a node that may", s.cfg.Self.ID, function, rule)}
	}
	if len(s.cfg.NATS.Servers) == 0 {
		return remote{}, &problem{http.StatusServiceUnavailable, fmt.Sprintf("bucket %s is in NATS, and %s knows no server: name some under nats_servers in its node.toml", name, s.cfg.Self.ID)}
	}
	open := s.nats.Open
	if m, frozen := s.manifestFor(s.cfg.View(), function, name); m != nil && s.inNATS(m, name) {
		if declared = m.State[name]; !frozen {
			open = s.nats.Bucket
		}
	}
	b, err := open(engine.Info{Function: function, Name: name, Number: 1, Limits: limitsOf(declared)})
	return remote{b}, err
}

// serveRemote answers a request from the operator's cluster.
func (s *Service) serveRemote(function, name string, declared perigee.Bucket, r *http.Request) (resp *http.Response, err error) {
	if r.URL.Query().Has("changes") {
		return nil, badRequest("bucket %s is in NATS, where ?changes is not supported: watch the bucket with a NATS client", name)
	}
	b, err := s.remote(function, name, declared)
	if err == nil {
		resp, err = handler{b, &s.listings}.serve(r)
	}
	if _, told := errors.AsType[*problem](err); err == nil || told {
		return resp, err
	}
	if errors.Is(err, engine.ErrTooLarge) {
		return nil, &problem{http.StatusRequestEntityTooLarge, err.Error()}
	}
	return nil, &problem{http.StatusServiceUnavailable, fmt.Sprintf("bucket %s is in NATS, which %s can't use: %v", name, s.cfg.Self.ID, err)}
}

// KeptInNATS lists the buckets of a function that are in the operator's cluster. Those that this node can't look at have
// no size, and the error says why.
func (s *Service) KeptInNATS(m *perigee.Manifest) (list []Kept, err error) {
	for name, declared := range m.State {
		if !s.inNATS(m, name) {
			continue
		}
		var b remote
		var size engine.Size
		if err == nil {
			b, err = s.remote(m.Name, name, declared)
		}
		if err == nil {
			size, err = b.Size()
		}
		list = append(list, Kept{
			Function: m.Name, Bucket: name, Node: s.cfg.Self.ID, ID: engine.RemoteID(m.Name, name), Role: KeptNATS,
			Keys: size.Keys, Bytes: size.Bytes, Limits: limitsOf(declared),
		})
	}
	return list, err
}

func (b remote) read(key string) (*engine.Entry, error) {
	e, _, err := b.last(key)
	return e, err
}

// last returns the value of a key, if it has one, and the place of its last entry; 0 = there is none.
func (b remote) last(key string) (*engine.Entry, uint64, error) {
	e, err := b.Get(key)
	switch {
	case errors.Is(err, engine.ErrNone):
		return nil, 0, nil
	case err != nil:
		return nil, 0, err
	case gone(b, e):
		return nil, e.Seq, nil
	}
	return e, e.Seq, nil
}

// maxBackoff bounds the pause of a writer that another one came before.
const maxBackoff = 50 * time.Millisecond

func (b remote) write(ctx context.Context, e *engine.Entry, decide func(old *engine.Entry) bool) (err error) {
	e.Version.Number = b.Info().Number
	if decide == nil {
		e.Version.Seq, err = b.Put(e, nil)
		return err
	}
	for backoff := time.Millisecond; ctx.Err() == nil; backoff = min(2*backoff, maxBackoff) {
		old, place, err := b.last(e.Key)
		if err != nil || !decide(old) {
			return err
		}
		if e.Version.Seq, err = b.Put(e, &place); !errors.Is(err, engine.ErrChanged) {
			return err
		}
		time.Sleep(rand.N(backoff))
	}
	return context.Cause(ctx)
}
