package state

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

const (
	lookEvery   = time.Second
	standbyGone = 30 * time.Second // until a standby that is silent is replaced
)

// Run follows the cluster's records until ctx ends: it keeps copies of what other nodes are the home of, finds a
// standby for what this one is, and hands on what it may not have any more.
func (s *Service) Run(ctx context.Context) error {
	r := runner{s: s, busy: map[string]bool{}, rolling: map[string]bool{}, silent: map[string]time.Time{}}
	defer r.work.Wait()
	r.work.Go(func() { s.sweepPeriodically(ctx) })
	changed := s.cfg.Watch(ctx)
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		r.look(ctx, time.Now())
		select {
		case <-changed:
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	return nil
}

// runner is what Run has under way.
type runner struct {
	s      *Service
	work   sync.WaitGroup
	silent map[string]time.Time // by function: since when its standby is not there

	seen    *perigee.Desired // whose manifests the buckets here follow
	tended  time.Time
	rolling map[string]bool // functions whose previous revision still served at the last look
	reopen  time.Time       // when to try again an engine that did not start

	mu   sync.Mutex // guards busy
	busy map[string]bool
}

// start does something for a function, unless something is done for it.
func (r *runner) start(ctx context.Context, function string, do func(context.Context)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.busy[function] {
		return
	}
	r.busy[function] = true
	r.work.Go(func() {
		defer func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(r.busy, function)
		}()
		do(ctx)
	})
}

// follow keeps a copy for as long as the home is the same.
func (r *runner) follow(ctx context.Context, function string, h *perigee.Home) {
	r.start(ctx, function, func(ctx context.Context) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		changed := r.s.cfg.Watch(ctx)
		r.work.Go(func() { // it would wait for writes of a home that is none any more
			for ctx.Err() == nil {
				if now, _ := Home(r.s.cfg.View(), function); now == nil || now.Number != h.Number || now.Standby != h.Standby {
					cancel()
				}
				select {
				case <-changed:
				case <-ctx.Done():
				}
			}
		})
		less := make(chan struct{}, 1)
		r.work.Go(func() { r.s.compareOften(ctx, function, less) })
		r.s.follow(ctx, function, less)
	})
}

func (r *runner) look(ctx context.Context, now time.Time) {
	v, self := r.s.cfg.View(), r.s.cfg.Self
	if now.After(r.reopen) {
		if _, err := r.s.opened(); errors.Is(err, engine.ErrLocked) { // until the process before this one has ended
			return
		} else if err != nil {
			r.reopen = now.Add(time.Minute)
			r.s.log.Error("open state: it is tried again", "err", err)
		}
	}
	r.s.listings.expire(now)
	tend := v.Desired != r.seen || now.Sub(r.tended) > time.Hour
	if tend {
		r.seen, r.tended = v.Desired, now
	}
	for _, p := range r.s.restored(v) {
		if err := r.s.cfg.Claim(ctx, p.function, p.number, ""); err != nil && ctx.Err() == nil {
			r.s.log.Warn("be the home of restored state", "function", p.function, "err", err)
		}
	}
	for function := range v.Desired.Homes {
		h, err := Home(v, function)
		switch {
		case h.Node == self.ID:
			if r.rollsOut(v, function) || tend {
				if err := r.s.tend(v, function, now); err != nil {
					r.s.log.Warn("follow the manifest's buckets", "function", function, "err", err)
				}
			}
			r.home(ctx, v, function, h, err, now)
		case h.Standby == self.ID:
			r.follow(ctx, function, h)
		default:
			r.start(ctx, function, func(context.Context) { r.s.leave(function, h) })
		}
	}
}

// rollsOut reports whether a function's rollout is unfinished or has just finished. No record marks its end.
func (r *runner) rollsOut(v *perigee.View, function string) bool {
	was := r.rolling[function]
	delete(r.rolling, function)
	if r.s.fallback(v, v.Desired.Functions[function]) != nil {
		r.rolling[function] = true
	}
	return was || r.rolling[function]
}

// restored returns what is here of functions whose state has no home: the cluster was made again from a backup.
func (s *Service) restored(v *perigee.View) (list []*part) {
	s.mu.Lock()
	for function, p := range s.parts {
		if len(v.Desired.Homes[function]) == 0 && v.Desired.Functions[function] != nil {
			list = append(list, p)
		}
	}
	s.mu.Unlock()
	return slices.DeleteFunc(list, func(p *part) bool {
		p.gate.RLock()
		defer p.gate.RUnlock()
		return p.role != live || len(p.all()) == 0
	})
}

// home does what a home has to.
func (r *runner) home(ctx context.Context, v *perigee.View, function string, h *perigee.Home, misplaced error, now time.Time) {
	if r.s.handing(function, h) {
		r.start(ctx, function, func(ctx context.Context) { r.s.resumeMove(ctx, function, h) })
		return
	}
	if misplaced != nil {
		if others := candidates(v, function, r.s.cfg.Self); len(others) > 0 {
			r.start(ctx, function, func(ctx context.Context) {
				if err := r.s.Move(ctx, function, others[0]); err != nil && ctx.Err() == nil {
					r.s.log.Warn("state can't stay here, and does not move on yet", "function", function, "err", err)
				}
			})
		}
		return
	}
	if good(v, function, h.Standby) {
		delete(r.silent, function)
		if r.s.borrowed(function) == h.Standby && slices.Contains(candidates(v, function, r.s.cfg.Self), h.Standby) {
			r.start(ctx, function, func(ctx context.Context) { _ = r.s.Move(ctx, function, h.Standby) }) // it is tried again
		}
		return
	}
	if _, ok := r.silent[function]; !ok {
		r.silent[function] = now
	}
	_, may := mayBe(v, function, h.Standby)
	if h.Standby != "" && may && now.Sub(r.silent[function]) < standbyGone {
		return
	}
	others := candidates(v, function, r.s.cfg.Self)
	if len(others) == 0 {
		return
	}
	r.start(ctx, function, func(ctx context.Context) {
		p, err := r.s.part(function)
		if err == nil {
			err = r.s.appoint(ctx, p, h, others[0], false)
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, engine.ErrLocked) { // the process before this one does it
			r.s.log.Warn("find a standby for state", "function", function, "err", err)
		}
	})
}

// good reports whether a node can keep the copy of a function's state.
func good(v *perigee.View, function string, id perigee.NodeID) bool {
	p := v.Observed.Nodes[id]
	if p == nil || v.Desired.Revoked[id] || p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect {
		return false
	}
	_, ok := mayHave(v, function, p.NodeClaims)
	return ok
}

// mayBe is mayHave for a node that may be unknown.
func mayBe(v *perigee.View, function string, id perigee.NodeID) (rule string, ok bool) {
	if p := v.Observed.Nodes[id]; p != nil {
		return mayHave(v, function, p.NodeClaims)
	}
	return "", true
}

// here returns what is here of a function's state; nil = nothing.
func (s *Service) here(function string) *part {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.parts[function]
}

// borrowed returns to whom the state of a function goes back; "" = nobody.
func (s *Service) borrowed(function string) perigee.NodeID {
	p := s.here(function)
	if p == nil {
		return ""
	}
	p.gate.RLock()
	defer p.gate.RUnlock()
	return p.back
}

// HandOn gives all state of which this node is the home to others, before it stops. They give it back when it is there
// again.
func (s *Service) HandOn(ctx context.Context) {
	v := s.cfg.View()
	var all sync.WaitGroup
	defer all.Wait()
	for function := range v.Desired.Homes {
		h, _ := Home(v, function)
		others := candidates(v, function, s.cfg.Self)
		if h.Node != s.cfg.Self.ID || len(others) == 0 || s.here(function) == nil {
			continue
		}
		to := others[0]
		if slices.Contains(others, h.Standby) {
			to = h.Standby
		}
		all.Go(func() {
			if err := s.move(ctx, function, to, true); err != nil {
				s.log.Warn("state stays on this node, which stops", "function", function, "err", err)
			}
		})
	}
}

// handing reports whether this node has handed on what it is still said to be the home of.
func (s *Service) handing(function string, h *perigee.Home) bool {
	p := s.here(function)
	if p == nil {
		return false
	}
	p.gate.RLock()
	defer p.gate.RUnlock()
	return p.role == handed && p.number >= h.Number
}

// resumeMove goes on with a move that was cut off after this node had noted it.
func (s *Service) resumeMove(ctx context.Context, function string, h *perigee.Home) {
	if p := s.here(function); p != nil && h.Standby != "" {
		if err := s.pass(ctx, p, h, h.Standby, false); err != nil && ctx.Err() == nil {
			s.log.Warn("hand on state", "function", function, "err", err)
		}
	}
}

// leave sees to what is here of state that lives elsewhere.
func (s *Service) leave(function string, h *perigee.Home) {
	p := s.here(function)
	if p == nil {
		return
	}
	p.gate.Lock()
	defer p.gate.Unlock()
	if err := s.obey(p, h); err != nil {
		s.log.Warn("leave state to another home", "function", function, "peer", h.Node, "err", err)
		return
	}
	if _, ok := mayHave(s.cfg.View(), function, s.cfg.Self); ok && time.Since(h.Since) < keepCopies {
		return
	}
	for name, b := range p.all() {
		if err := p.drop(name, b); err != nil {
			s.log.Warn("delete a copy of state", "function", function, "bucket", name, "err", err)
			return
		}
	}
}

// keepCopies is how long a copy stays that nobody wants any more: the new one may not be whole yet.
const keepCopies = 24 * time.Hour
