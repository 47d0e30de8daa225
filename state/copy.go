package state

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// follow keeps a copy of a function's state, until ctx ends or the cluster wants it elsewhere. less gets a value when the
// home or the copy has less than it had.
func (s *Service) follow(ctx context.Context, function string, less chan<- struct{}) {
	at := &position{noted: time.Now(), less: less}
	for ctx.Err() == nil {
		h, _ := Home(s.cfg.View(), function)
		if h == nil || h.Standby != s.cfg.Self.ID || h.Node == s.cfg.Self.ID {
			return
		}
		p, err := s.part(function)
		if err == nil {
			err = s.fetch(ctx, p, h, at)
		}
		if err != nil && ctx.Err() == nil {
			s.log.Debug("copy state", "function", function, "peer", h.Node, "err", err)
			at.next = nil
			select {
			case <-time.After(logAgain):
			case <-ctx.Done():
			}
		}
	}
}

// position is how far a copy is.
type position struct {
	next    map[string]uint64 // by bucket: the first write that it lacks; nil = the disk has to be asked
	noted   time.Time         // when that was written down
	damaged int64             // the sum of what the buckets of both nodes say of damage
	less    chan<- struct{}
}

// advance moves on behind a page that was written.
func (at *position) advance(page *logPage, here map[string]*bucket) {
	next, less, damaged := map[string]uint64{}, false, int64(0)
	for _, one := range page.Buckets {
		next[one.Name], less, damaged = one.Next, less || one.Next < at.next[one.Name], damaged+one.Damaged
	}
	for _, b := range here {
		damaged += b.Damaged()
	}
	if less || damaged != at.damaged {
		select {
		case at.less <- struct{}{}:
		default:
		}
	}
	at.next, at.damaged = next, damaged
}

// fetch asks for what the copy lacks, and writes it: until it has all, or for some pages.
func (s *Service) fetch(ctx context.Context, p *part, h *perigee.Home, at *position) (err error) {
	if at.next == nil {
		if at.next, err = s.resume(p, h); err != nil {
			return err
		}
	}
	if err := s.cfg.Full(); err != nil {
		return err
	}
	request := logRequest{Next: at.next}
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pages := make(chan *fetched, logAhead) // what is read, on its way or asked for while a page is written
	all.Go(func() {
		defer close(pages)
		for range logPages {
			f := s.askLog(ctx, &all, p.function, h.Node, request)
			select {
			case pages <- f:
			case <-ctx.Done():
				return
			}
			if f.head == nil || f.head.Whole {
				return
			}
			request = logRequest{Next: map[string]uint64{}, Once: true} // it does not say what is on the disk
			for _, one := range f.head.Buckets {
				request.Next[one.Name] = one.Next
			}
		}
	})
	for f := range pages {
		<-f.done
		if f.err != nil {
			return f.err
		}
		if err := s.keep(p, h, f, at); err != nil {
			return err
		}
		if at.advance(f.head, p.all()); s.cfg.Full() != nil {
			break
		}
	}
	return context.Cause(ctx)
}

// fetched is a page of a home's log.
type fetched struct {
	head  *logPage      // nil if it did not come
	asked time.Time     // the home looked later than that
	done  chan struct{} // closed when the fields below are there

	entries [][]*engine.Entry // by bucket, in the order of head
	err     error
}

// askLog asks a home for a page, and returns when its head is there. The rest comes while all waits.
func (s *Service) askLog(ctx context.Context, all *sync.WaitGroup, function string, home perigee.NodeID, request logRequest) *fetched {
	f := &fetched{asked: time.Now(), done: make(chan struct{})}
	ctx, cancel := context.WithTimeout(ctx, logWait+pageTime)
	end := func(err error) *fetched {
		cancel()
		f.err = err
		close(f.done)
		return f
	}
	text, err := json.Marshal(request)
	if err != nil {
		return end(err)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/state/log/"+function, bytes.NewReader(text))
	if err != nil {
		return end(err)
	}
	late := time.AfterFunc(logWait+askTime, cancel) // a home that is cut off says nothing
	way := s.cfg.Control
	if request.Once {
		way = s.cfg.Bulk
	}
	resp, err := way(home).RoundTrip(r)
	if err != nil {
		return end(err)
	}
	in := bufio.NewReader(resp.Body)
	line, err := in.ReadBytes('\n')
	late.Stop()
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, line)
	}
	var head logPage
	if err == nil {
		err = json.Unmarshal(line, &head)
	}
	if err != nil {
		resp.Body.Close()
		return end(err)
	}
	f.head, f.asked = &head, f.asked.Add(head.Waited)
	all.Go(func() {
		defer resp.Body.Close()
		var err error
		f.entries, err = readEntries(in, head.Buckets)
		end(err)
	})
	return f
}

func readEntries(in *bufio.Reader, buckets []logBucket) ([][]*engine.Entry, error) {
	out := make([][]*engine.Entry, len(buckets))
	for i, one := range buckets {
		for range min(one.Entries, logLimit) {
			e, err := engine.Read(in)
			if err != nil {
				return nil, err
			}
			out[i] = append(out[i], e)
		}
	}
	return out, nil
}

// keep writes a page into the copy.
func (s *Service) keep(p *part, h *perigee.Home, f *fetched, at *position) error {
	page := f.head
	if page.Number != h.Number {
		return errMoves
	}
	p.gate.RLock() // the role does not change meanwhile
	defer p.gate.RUnlock()
	if now, _ := Home(s.cfg.View(), p.function); p.role != copied || p.number != h.Number || now == nil || now.Node != h.Node || now.Number != h.Number {
		return errMoves
	}
	note, gone := time.Since(at.noted) > noteCopy, p.all()
	for i, one := range page.Buckets {
		if old := gone[one.Name]; old != nil && at.next[one.Name] == 0 { // it is stale, and the home sends all
			if err := p.drop(one.Name, old); err != nil {
				return err
			}
		}
		b, err := s.copyOf(p, one, page.Number)
		if err != nil {
			return err
		}
		put := b.PutAll
		if b.Info().Partial { // what a crash takes is fetched again before it counts
			put = b.PutNew
		}
		if err := put(b.unapplied(f.entries[i])); err != nil {
			return err
		}
		delete(gone, one.Name)
		if info := b.Info(); note && (info.Copied != one.Next || stale(&info, 4)) || info.Limits != one.Limits || info.Partial && page.Whole {
			info.Partial = info.Partial && !page.Whole
			info.Copied, info.Limits, info.Noted = one.Next, one.Limits, time.Now().Unix()
			if err := b.SetInfo(info); err != nil {
				return err
			}
		}
	}
	for name, b := range gone {
		if err := p.drop(name, b); err != nil {
			return err
		}
	}
	if note {
		at.noted = time.Now()
	}
	if page.Whole {
		p.mu.Lock()
		p.whole = f.asked
		p.mu.Unlock()
	}
	return nil
}

// unapplied drops the entries that the copy already has. A copy resumes from a position that it saves only now and then,
// and a repeated entry would push another one out of the key's history.
func (b *bucket) unapplied(list []*engine.Entry) []*engine.Entry {
	if b.Info().Limits.History == 0 {
		return list
	}
	return slices.DeleteFunc(list, func(e *engine.Entry) bool {
		own, err := b.Get(e.Key)
		return err == nil && (own.Version == e.Version && own.Time.Equal(e.Time) || stampOf(own).after(stampOf(e)))
	})
}

// resume makes ready what is here for being a copy of this home, and returns from where on it lacks writes.
func (s *Service) resume(p *part, h *perigee.Home) (map[string]uint64, error) {
	p.gate.Lock()
	defer p.gate.Unlock()
	if err := s.obey(p, h); err != nil {
		return nil, err
	}
	next := map[string]uint64{}
	for name, b := range p.all() {
		info := b.Info()
		if info.Number == h.Number && info.Copied > 0 {
			if !stale(&info, 2) { // else it stays until the home answers: it may be all that is left
				next[name] = info.Copied
			}
			continue
		}
		if err := p.drop(name, b); err != nil { // a copy of what another home had; this one has all that counts
			return nil, err
		}
	}
	p.role, p.number = copied, h.Number
	return next, nil
}

// stale reports whether the home may have forgotten, or in so many times the time has, which keys of a bucket were
// removed since the copy was noted.
func stale(info *engine.Info, times int) bool {
	return time.Since(time.Unix(info.Noted, 0)) > info.Limits.Remembers()/time.Duration(times)
}

// copyOf returns the copy of a bucket, and makes it if it is new.
func (s *Service) copyOf(p *part, one logBucket, number uint64) (*bucket, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.buckets[one.Name]; b != nil {
		return b, nil
	}
	now := time.Now().Unix()
	b, err := s.create(engine.Info{Function: p.function, Name: one.Name, Limits: one.Limits, Number: number, Copied: 1, Partial: true, Role: copied, Since: now, Noted: now})
	if err == nil {
		p.buckets[one.Name] = b
	}
	return b, err
}
