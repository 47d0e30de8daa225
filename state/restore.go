package state

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// AwaitsRestore reports whether a function has had state, but no node is its home. A deploy chooses the home before it
// records the revision, so this only happens in a cluster that was restored from a backup.
func AwaitsRestore(v *perigee.View, function string) bool {
	fn := v.Desired.Functions[function]
	keeps := func(r *perigee.Revision) bool { return r.Manifest.KeepsState() }
	return fn != nil && len(v.Desired.Homes[function]) == 0 && (keeps(fn.Live) || slices.ContainsFunc(fn.Kept, keeps))
}

// Lost reports whether both the home and the standby of a function's state were removed from the cluster.
func Lost(v *perigee.View, function string) bool {
	h, _ := Home(v, function)
	return h != nil && lost(v, h)
}

func lost(v *perigee.View, h *perigee.Home) bool {
	return v.Desired.Revoked[h.Node] && (h.Standby == "" || v.Desired.Revoked[h.Standby])
}

// Restore loads a function's dump into the running node and makes the node its home. next returns the parts that Dump
// produced, then io.EOF. Without any parts, the function starts with empty buckets. Restore never replaces state that
// is in use, and nothing is visible until the whole dump is on disk.
func (s *Service) Restore(ctx context.Context, function string, next func() ([]byte, error)) error {
	p, err := s.awaitPart(ctx, function)
	if err != nil {
		return err
	}
	p.gate.RLock()
	err = s.restorable(p)
	p.gate.RUnlock()
	if err != nil {
		return err
	}
	e, err := s.opened()
	if e == nil {
		return errors.Join(err, errMoves)
	}
	staged := &Restorer{engine: e, staged: true, buckets: map[[2]string]*engine.Bucket{}, numbers: map[string]uint64{}}
	defer func() {
		for _, b := range staged.buckets {
			_ = b.Delete() // if it stays, it is listed as set aside and never served
		}
	}()
	for {
		part, err := next()
		if err == io.EOF {
			return s.adopt(ctx, p, staged)
		}
		if err := errors.Join(err, s.cfg.Full()); err != nil {
			return err
		}
		if err := staged.Add(function, part); err != nil {
			return err
		}
	}
}

// restorable requires p.gate.
func (s *Service) restorable(p *part) error {
	v := s.cfg.View()
	if rule, ok := mayHave(v, p.function, s.cfg.Self); !ok {
		return fmt.Errorf("%s may not store the state of %s (%s)", s.cfg.Self.ID, p.function, rule)
	}
	h, _ := Home(v, p.function)
	if h != nil && !Lost(v, p.function) || h == nil && p.role == live && len(p.all()) > 0 {
		return fmt.Errorf("the state of %s still has a home or a standby and was not replaced: see `perigee state ls %s`", p.function, p.function)
	}
	return nil
}

// adopt puts staged buckets into service. They are a complete copy until the claim is recorded, so after a crash they
// are either all unused or all taken over by obey.
func (s *Service) adopt(ctx context.Context, p *part, staged *Restorer) error {
	p.gate.Lock()
	defer p.gate.Unlock()
	if err := s.restorable(p); err != nil {
		return err
	}
	number := max(staged.numbers[p.function], 1)
	if h, _ := Home(s.cfg.View(), p.function); h != nil {
		number = max(number, h.Number+1)
	}
	if err := p.become(aside, p.number); err != nil { // an outdated copy may still be newer than the backup
		return err
	}
	p.forget()
	p.mu.Lock()
	for name, b := range staged.buckets {
		p.buckets[name[1]] = newBucket(b)
	}
	p.mu.Unlock()
	clear(staged.buckets)
	if err := p.become(copied, number); err != nil {
		return err
	}
	p.claims.Lock()
	defer p.claims.Unlock()
	if err := s.cfg.Claim(ctx, p.function, number, ""); err != nil {
		return err
	}
	return p.become(live, number)
}
