package state

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// A standby asks the home for the writes that it lacks, and the home answers as soon as there are some:
//
//	POST /state/log/{function}   {"next": {bucket: the first write that it lacks}}
//	                             a line of JSON (logPage), then the entries of its buckets in their order
//
// What it asks for says what it has on its disk.

type logRequest struct {
	Next map[string]uint64 `json:"next"`
	Once bool              `json:"once,omitempty"` // for a backup: it is no standby, and does not wait
}

type logPage struct {
	Number  uint64      `json:"number"`
	Whole   bool        `json:"whole"` // there is no more, as of the moment that Waited says
	Buckets []logBucket `json:"buckets"`

	Waited time.Duration `json:"waited,omitempty"` // from the request until the home looked
}

type logBucket struct {
	Name    string        `json:"name"`
	Limits  engine.Limits `json:"limits"`
	Entries int           `json:"entries"`
	Next    uint64        `json:"next"`
	Damaged int64         `json:"damaged,omitempty"` // changes when the home finds that its disk lost entries
}

const (
	logWait  = 5 * time.Second // for writes to come
	logLimit = 1000            // entries of a bucket in one answer
	logAgain = 200 * time.Millisecond
	noteCopy = 2 * time.Second // between notes on the disk of how far a copy is
	logAhead = 6               // pages that are there or on their way while one is written
	logPages = 250             // at most, before the home hears how far the copy is
	pageTime = time.Minute     // for a page to come, after its head
)

func (s *Service) serveLog(r *http.Request) (*http.Response, error) {
	var wants logRequest
	if err := json.NewDecoder(io.LimitReader(r.Body, 1<<20)).Decode(&wants); err != nil {
		return nil, &problem{http.StatusBadRequest, err.Error()}
	}
	function := r.PathValue("function")
	peer, _ := s.cfg.Peer(r)
	p, err := s.awaitPart(r.Context(), function)
	if err != nil {
		return nil, err
	}
	began, deadline := time.Now(), time.NewTimer(logWait)
	defer deadline.Stop()
	for last := false; ; {
		h, _ := Home(s.cfg.View(), function)
		if h == nil || h.Node != s.cfg.Self.ID {
			return nil, errMoves
		}
		if err := s.admit(r); err != nil { // the rules may have changed while it waited
			return nil, err
		}
		if err := s.replaceLost(p, h, wants.Next); err != nil {
			return nil, err
		}
		p.mu.Lock()
		news := p.news
		if !wants.Once {
			p.standby = progress{peer.ID, wants.Next}
		}
		p.mu.Unlock()
		body, some, err := p.page(logPage{Number: h.Number, Waited: time.Since(began)}, wants.Next)
		if err != nil {
			return nil, err
		}
		if some || wants.Once || last {
			return respond(r, http.StatusOK, http.Header{}, body), nil
		}
		select {
		case <-news:
		case <-deadline.C:
			last = true
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		}
	}
}

// replaceLost makes empty buckets for those of the manifest that a copy has and this disk has lost. The copy then finds
// that the home has less than it had, and not that they were deleted.
func (s *Service) replaceLost(p *part, h *perigee.Home, copied map[string]uint64) error {
	here := p.all()
	for name := range copied {
		if here[name] != nil {
			continue
		}
		if _, ok := s.limits(s.cfg.View(), p.function, name); !ok {
			continue
		}
		leave, err := s.enter(p, h)
		if err != nil {
			return err
		}
		_, err = s.bucket(p, name, h.Number, nil)
		if leave(); err != nil {
			return err
		}
	}
	return nil
}

// page returns the writes from next on, as far as they fit, and whether there are any.
func (p *part) page(head logPage, next map[string]uint64) (body []byte, some bool, err error) {
	var entries bytes.Buffer
	head.Whole = true
	p.mu.Lock()
	awaited := p.awaited
	p.mu.Unlock()
	for name, b := range p.all() {
		at, known := next[name]
		one := logBucket{Name: name, Limits: b.Info().Limits, Next: b.known(max(at, 1)), Damaged: b.Damaged()}
		if some = some || !known; entries.Len() < engine.MaxValue {
			list, more, err := b.Log("", one.Next, logLimit)
			if err != nil {
				return nil, false, err
			}
			for _, e := range list {
				if err := e.Write(&entries); err != nil {
					return nil, false, err
				}
				one.Next = e.Seq + 1
			}
			if more == 0 {
				one.Next = max(one.Next, awaited[name]+1)
			}
			one.Entries = len(list)
			some, head.Whole = some || len(list) > 0 || one.Next != at, head.Whole && more == 0
		} else {
			head.Whole = false
		}
		b.tell(one.Next)
		head.Buckets = append(head.Buckets, one)
	}
	line, err := json.Marshal(head)
	return append(append(line, '\n'), entries.Bytes()...), some, err
}

// known returns from where on a copy lacks writes. One that knows of places that this process never told has writes that
// the disk lost since: their places were given to others.
func (b *bucket) known(next uint64) uint64 {
	if damaged := b.Damaged(); b.damaged.Swap(damaged) != damaged {
		b.told.Store(0)
	}
	if next > max(b.Began(), b.told.Load()) {
		return b.Began()
	}
	return next
}

func (b *bucket) tell(next uint64) {
	for told := b.told.Load(); next > told && !b.told.CompareAndSwap(told, next); told = b.told.Load() {
	}
}
