package state

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// The roles of a bucket on a node's disk.
const (
	live   = ""       // this node is its home
	copied = "copy"   // another node is the home
	handed = "handed" // another node takes it over, and has it or gets word of that soon
	aside  = "aside"  // this home lost against a promotion: what it took since is nowhere else
)

// part is what this node has of the state of one function. All of its buckets have the same role.
type part struct {
	function string

	gate   sync.RWMutex      // held for reading by requests, and for writing by what changes the role
	role   string            // guarded by gate
	number uint64            // the home's, as far as this node obeyed it; guarded by gate
	passes bool              // the new home is being told; guarded by gate
	began  map[string]uint64 // by bucket: where the writes of this home begin; nil = not known; guarded by gate
	back   perigee.NodeID    // the home before, which only had to stop for a while; guarded by gate

	claims sync.Mutex // held while the cluster is told who is the home or the standby; after gate

	mu      sync.Mutex // guards what follows
	buckets map[string]*bucket
	hot     *atomic.Int64 // bytes of values in memory, those of all functions
	news    chan struct{} // closed at the next write
	standby progress
	awaited map[string]uint64 // by bucket: the last write that a move waits for; it is replaced, not changed
	whole   time.Time         // when the copy here surely had everything
}

// progress is how far the copy on another node is.
type progress struct {
	node perigee.NodeID
	next map[string]uint64 // by bucket: the first write that it lacks
}

func (s *Service) newPart(function string) *part {
	return &part{function: function, buckets: map[string]*bucket{}, hot: &s.hot, news: make(chan struct{})}
}

// wrote wakes who waits for writes.
func (p *part) wrote() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.news)
	p.news = make(chan struct{})
}

// all returns the buckets by name.
func (p *part) all() map[string]*bucket {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make(map[string]*bucket, len(p.buckets))
	for name, b := range p.buckets {
		out[name] = b
	}
	return out
}

// become gives all buckets a role; gate is held for writing. It may be repeated after a failure.
func (p *part) become(role string, number uint64) error {
	for _, b := range p.all() {
		info := b.Info()
		if info.Role == role && info.Number == number {
			continue
		}
		info.Role, info.Number, info.Since = role, number, time.Now().Unix()
		if role != copied {
			info.Copied, info.Partial = 0, false
		}
		if err := b.SetInfo(info); err != nil {
			return err
		}
	}
	p.role, p.number, p.passes, p.began = role, number, false, nil
	p.heat()
	return nil
}

// heat has a home keep values in memory, and nobody else.
func (p *part) heat() {
	used := p.hot
	if p.role != live {
		used = nil
	}
	for _, b := range p.all() {
		b.heat(used)
	}
}

// part returns what is here of a function's state, and starts the engine if it does not run.
func (s *Service) part(function string) (*part, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.open(); err != nil {
		return nil, err
	}
	p := s.parts[function]
	if p == nil {
		p = s.newPart(function)
		s.parts[function] = p
	}
	return p, nil
}

// awaitPart is part for those who can wait a while for the process before this one to end.
func (s *Service) awaitPart(ctx context.Context, function string) (*part, error) {
	for began := time.Now(); ; time.Sleep(takeAgain) {
		if p, err := s.part(function); !errors.Is(err, engine.ErrLocked) || ctx.Err() != nil || time.Since(began) > pageTime {
			return p, err
		}
	}
}

// opened returns the engine, which it starts if there is state on this disk; nil = there is none.
func (s *Service) opened() (*engine.Engine, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.engine == nil {
		if _, err := os.Stat(s.cfg.Dir); err != nil {
			return nil, nil
		}
	}
	err := s.open()
	if errors.Is(err, engine.ErrLocked) {
		err = fmt.Errorf("the node restarts: try again: %w", err)
	}
	return s.engine, err
}

// open starts the engine unless it runs; mu is held.
func (s *Service) open() error {
	if s.closed {
		return &problem{http.StatusServiceUnavailable, fmt.Sprintf("%s stops", s.cfg.Self.ID)}
	}
	if s.engine != nil {
		return nil
	}
	e, err := engine.Open(engine.Config{Dir: s.cfg.Dir, Logger: s.log, Stuck: s.cfg.Stuck})
	if err != nil {
		return err
	}
	s.engine = e
	s.share()
	for _, b := range e.Buckets() {
		info := b.Info()
		if info.Role == aside {
			continue
		}
		p := s.parts[info.Function]
		if p == nil {
			p = s.newPart(info.Function)
			s.parts[info.Function] = p
		}
		p.buckets[info.Name] = newBucket(b)
		// Of a change that was cut off some have the old role: it is made again by what the cluster says, and
		// nothing is written before.
		if p.role == live || info.Role == handed {
			p.role = info.Role
		}
		p.number = max(p.number, info.Number)
	}
	for _, p := range s.parts {
		p.heat()
	}
	return nil
}

// obey brings what is here into the role that the cluster's records give this node; gate is held for writing.
func (s *Service) obey(p *part, h *perigee.Home) error {
	if p.passes || p.number > h.Number { // what this node did is not in the View yet
		return errMoves
	}
	if h.Node == s.cfg.Self.ID {
		if p.role == handed && p.number == h.Number {
			return errMoves
		}
		if p.role != live || p.number != h.Number {
			return p.become(live, h.Number)
		}
		return nil
	}
	switch {
	case p.role == live && len(p.all()) > 0:
		s.log.Warn("another node was made the home of state: what was here is set aside", "function", p.function, "peer", h.Node)
		if err := p.become(aside, p.number); err != nil {
			return err
		}
		p.forget()
	case p.role == handed: // the new home has all of it, and says again what it removed since
		return p.copyFrom(h.Number, nil)
	case p.role == live:
		p.role = copied
	}
	return nil
}

// copyFrom has what is here be a copy of a home, which lacks that one's writes from next on; gate is held for writing.
func (p *part) copyFrom(number uint64, next map[string]uint64) error {
	for name, b := range p.all() {
		info := b.Info()
		info.Role, info.Number, info.Copied, info.Since = copied, number, max(next[name], 1), time.Now().Unix()
		info.Noted = info.Since
		if err := b.SetInfo(info); err != nil {
			return err
		}
	}
	p.role, p.number = copied, number
	p.heat()
	return nil
}

// drop deletes a bucket.
func (p *part) drop(name string, b *bucket) error {
	if err := b.Delete(); err != nil {
		return err
	}
	b.heat(nil)
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.buckets, name)
	return nil
}

// forget has what is here belong to nobody who asks.
func (p *part) forget() {
	for _, b := range p.all() {
		b.heat(nil)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.buckets, p.role, p.number = map[string]*bucket{}, copied, 0
}

var errMoves = &problem{http.StatusMisdirectedRequest, "the state moves to another node"}

// enter lets a request in if this node is the home, and returns what lets it out.
func (s *Service) enter(p *part, h *perigee.Home) (leave func(), err error) {
	p.gate.RLock()
	if p.role == live && p.number == h.Number {
		return p.gate.RUnlock, nil
	}
	p.gate.RUnlock()
	p.gate.Lock()
	err = s.obey(p, h)
	p.gate.Unlock()
	if err != nil {
		return nil, err
	}
	p.gate.RLock()
	if p.role == live && p.number == h.Number {
		return p.gate.RUnlock, nil
	}
	p.gate.RUnlock()
	return nil, errMoves
}

// bucket returns one of the function's buckets, and makes it at its first use.
func (s *Service) bucket(p *part, name string, number uint64, declared *perigee.Bucket) (*bucket, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.buckets[name]; b != nil {
		return b, nil
	}
	v := s.cfg.View()
	limits, ok := s.limits(v, p.function, name)
	switch {
	case ok:
	case declared != nil && name == Messages:
		limits = engine.Limits{Forget: ForgetMessages}
	case declared != nil && perigee.CheckLabel(name) == nil:
		limits = limitsOf(*declared)
	case v.Desired.Functions[p.function] == nil:
		return nil, &problem{http.StatusBadRequest, fmt.Sprintf("there is no function %q", p.function)}
	default:
		return nil, undeclared(p.function, name)
	}
	b, err := s.create(engine.Info{Function: p.function, Name: name, Limits: limits, Number: number, Since: time.Now().Unix()})
	if err == nil {
		b.heat(p.hot)
		p.buckets[name] = b
	}
	return b, err
}

func (s *Service) create(info engine.Info) (*bucket, error) {
	s.mu.Lock()
	e := s.engine
	s.mu.Unlock()
	if e == nil {
		return nil, errMoves
	}
	b, err := e.Create(info)
	if err != nil {
		return nil, err
	}
	return newBucket(b), nil
}

// Schedules is the bucket in which the gateway notes what schedules ran. It is none that a manifest can name, so guests
// don't reach it.
const Schedules = "_cron"

// Events is the same for what was told of events, and Webhooks for the IDs of those that came in the last days.
const (
	Events   = "_events"
	Webhooks = "_webhooks"
)

// keepWebhooks is longer than senders try again.
const keepWebhooks = 7 * 24 * time.Hour

// keepRuns is longer than a schedule waits that comes each year.
const keepRuns = 400 * 24 * time.Hour

// declared returns the limits of a bucket that functions with the manifest have at their home.
func (s *Service) declared(m *perigee.Manifest, name string) (engine.Limits, bool) {
	switch name {
	case Schedules:
		return engine.Limits{Age: keepRuns}, len(m.On) > 0
	case Events:
		return engine.Limits{}, len(m.On) > 0
	case Webhooks:
		return engine.Limits{Age: keepWebhooks}, len(m.On) > 0
	case Messages:
		return engine.Limits{Forget: ForgetMessages}, slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return t.Line() != "" })
	}
	b, ok := m.State[name]
	return limitsOf(b), ok && !s.inNATS(m, name)
}

func limitsOf(b perigee.Bucket) engine.Limits {
	return engine.Limits{Age: time.Duration(b.TTL), Size: int64(b.Size), History: b.History}
}

func undeclared(function, bucket string) error {
	return &problem{http.StatusBadRequest, fmt.Sprintf("%s has no bucket %q: write [state.%s] in its perigee.toml", function, bucket, bucket)}
}
