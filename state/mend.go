package state

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// A disk that changes a bit takes an entry away: the engine leaves out what it can't read. Then, and from
// time to time, the standby and the home tell one another which entries they have, without their
// values. The one that lacks some begins anew as a copy of the other: a home hands on before.
//
//	POST /state/stamps/{function}/{bucket}?number=N&from=S  a page of what the home has
//	POST /state/lacks/{function}/{bucket}?number=N          a list of stamps; the answer says how many the home lacks
//	POST /state/yield/{function}/{bucket}?number=N          it lacks some of this bucket
//
// The engine has checksums, so that a value that can be read is right. A removed key has an entry that says so, for
// longer than a whole copy can be behind.

const (
	firstCompare = 10 * time.Minute // after a node began to keep a copy
	compareEvery = 24 * time.Hour   // both read all that they have
	wholeTime    = time.Minute      // for a copy to have all
)

// stamp tells the entries of a key apart.
type stamp struct {
	Key     []byte         `json:"key"`
	Version engine.Version `json:"version"`
	Time    time.Time      `json:"time"`
	Removed bool           `json:"removed,omitempty"`
}

type stampPage struct {
	Stamps []stamp `json:"stamps"`
	Next   uint64  `json:"next"` // 0 = there is no more
}

// stamps returns those of the last entries of some keys.
func (b *bucket) stamps(from uint64) (page stampPage, err error) {
	list, next, err := b.Scan("", from, logLimit)
	page.Next = next
	for _, e := range list {
		page.Stamps = append(page.Stamps, stampOf(e))
	}
	return page, err
}

func stampOf(e *engine.Entry) stamp { return stamp{[]byte(e.Key), e.Version, e.Time, e.Removed} }

// after reports whether an entry was written after another one. Of one home's the time counts, too: if it lost its last
// writes, it gives their versions to others.
func (s stamp) after(o stamp) bool {
	if s.Version.Number != o.Version.Number {
		return s.Version.Number > o.Version.Number
	}
	return s.Version.Seq > o.Version.Seq && !s.Time.Before(o.Time)
}

// lacks reports whether the bucket has neither an entry that the other node has, nor one after it. Where it is not sure
// which came first, the home's counts.
func (b *bucket) lacks(s stamp, home bool) (bool, error) {
	e, err := b.Get(string(s.Key))
	if gone(b, &engine.Entry{Time: s.Time}) { // maybe only since the question: the engine forgets it later than that
		return false, nil
	}
	if errors.Is(err, engine.ErrNone) {
		return !s.Removed, nil
	}
	if err != nil {
		return false, err
	}
	own := stampOf(e)
	if home {
		return s.after(own), nil
	}
	return !own.after(s) && (own.Version != s.Version || !own.Time.Equal(s.Time)), nil
}

// lacking returns the stamps whose entries the bucket lacks.
func (b *bucket) lacking(list []stamp, home bool) (out []stamp, err error) {
	for _, s := range list {
		lacks, err := b.lacks(s, home)
		if err != nil {
			return nil, err
		}
		if lacks {
			out = append(out, s)
		}
	}
	return out, nil
}

// compareOften compares a copy with its home until ctx ends, at once when the home has less than it had.
func (s *Service) compareOften(ctx context.Context, function string, less <-chan struct{}) {
	for wait := firstCompare; ; {
		select {
		case <-time.After(wait):
		case <-less:
		case <-ctx.Done():
			return
		}
		wait = compareEvery
		if err := s.compare(ctx, function); err != nil && ctx.Err() == nil {
			wait = firstCompare
			s.log.Info("compare a copy of state with its home", "function", function, "err", err)
		}
	}
}

// compare has the home or the copy begin anew if it lost something.
func (s *Service) compare(ctx context.Context, function string) error {
	h, _ := Home(s.cfg.View(), function)
	p := s.here(function)
	if p == nil || h == nil || h.Standby != s.cfg.Self.ID {
		return nil
	}
	if err := p.awaitWhole(ctx, time.Now()); err != nil {
		return err
	}
	for name, b := range p.all() {
		path := function + "/" + name + "?number=" + strconv.FormatUint(h.Number, 10)
		home, here, err := s.lost(ctx, p, b, h.Node, path)
		if err != nil {
			return err
		}
		switch {
		case home > 0 && here > 0:
			s.log.Error("a bucket lost keys at its home and in its copy: look at both disks, `perigee state export --id` has what each can read", "function", function, "bucket", name, "peer", h.Node, "home", home, "copy", here)
		case home > 0:
			s.log.Warn("the home of state lost keys, and this node takes it over: look at that one's disk", "function", function, "bucket", name, "peer", h.Node, "keys", home)
			_, err := s.tell(ctx, h.Node, "yield/"+path, nil)
			return err
		case here > 0:
			s.log.Warn("this node's copy of state lost keys, and begins anew: look at its disk", "function", function, "bucket", name, "keys", here)
			if err := p.anew(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// lost returns how many entries of a bucket the home lacks, and how many its copy here. It stops soon after a page with
// some.
func (s *Service) lost(ctx context.Context, p *part, b *bucket, node perigee.NodeID, path string) (home, here int, err error) {
	var lacking []stamp
	for from := uint64(1); from > 0 && len(lacking) < logLimit; {
		var page stampPage
		if err := s.askJSON(ctx, node, "stamps/"+path+"&from="+strconv.FormatUint(from, 10), nil, &page); err != nil {
			return 0, 0, err
		}
		some, err := b.lacking(page.Stamps, false)
		if err != nil {
			return 0, 0, err
		}
		lacking, from = append(lacking, some...), page.Next
	}
	if len(lacking) > 0 { // they may have been on their way
		if err := p.awaitWhole(ctx, time.Now()); err != nil {
			return 0, 0, err
		}
		if lacking, err = b.lacking(lacking, false); err != nil {
			return 0, 0, err
		}
	}
	for from := uint64(1); from > 0 && home < logLimit; {
		page, err := b.stamps(from)
		if err != nil {
			return 0, 0, err
		}
		n := 0
		if err := s.askJSON(ctx, node, "lacks/"+path, page.Stamps, &n); err != nil {
			return 0, 0, err
		}
		home, from = home+n, page.Next
	}
	return home, len(lacking), nil
}

// awaitWhole waits until a copy has all that was written before a time.
func (p *part) awaitWhole(ctx context.Context, since time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, wholeTime)
	defer cancel()
	for {
		p.gate.RLock()
		role := p.role
		p.gate.RUnlock()
		if role != copied {
			return errMoves // nothing is copied any more
		}
		p.mu.Lock()
		whole := p.whole
		p.mu.Unlock()
		if whole.After(since) {
			return nil
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("the copy is not whole after %v", wholeTime)
		}
	}
}

// anew deletes a copy, which is made again from all that the home has.
func (p *part) anew(name string) error {
	p.gate.Lock()
	defer p.gate.Unlock()
	b := p.all()[name]
	if p.role == live || b == nil {
		return nil
	}
	p.number = 0 // whoever writes into the copy looks again what is here
	p.mu.Lock()
	p.whole = time.Time{}
	p.mu.Unlock()
	return p.drop(name, b)
}

// askJSON has another node answer a question.
func (s *Service) askJSON(ctx context.Context, node perigee.NodeID, path string, question, answer any) error {
	text, err := json.Marshal(question)
	if err != nil {
		return err
	}
	if text, err = s.tell(ctx, node, path, text); err != nil {
		return err
	}
	return json.Unmarshal(text, answer)
}

// tell sends something to another node about state, and returns the whole answer.
func (s *Service) tell(ctx context.Context, node perigee.NodeID, path string, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, pageTime)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/state/"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := s.cfg.Bulk(node).RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxPart))
	if err == nil && resp.StatusCode >= 300 {
		err = fmt.Errorf("%s: %s", resp.Status, answer)
	}
	return answer, err
}

// asHome has do answer the standby from a bucket whose home this node is.
func (s *Service) asHome(do func(*bucket, *http.Request) (*http.Response, error)) http.HandlerFunc {
	return s.admitted(func(r *http.Request) (*http.Response, error) {
		function, name := r.PathValue("function"), r.PathValue("bucket")
		h, err := Home(s.cfg.View(), function)
		if err != nil {
			return nil, err
		}
		peer, _ := s.cfg.Peer(r)
		if h.Node != s.cfg.Self.ID || h.Standby != peer.ID || r.FormValue("number") != strconv.FormatUint(h.Number, 10) {
			return nil, errMoves
		}
		p, err := s.part(function)
		if err != nil {
			return nil, err
		}
		leave, err := s.enter(p, h)
		if err != nil {
			return nil, err
		}
		defer leave()
		b := p.all()[name]
		if b == nil {
			return nil, undeclared(function, name)
		}
		return do(b, r)
	})
}

// answerLacks answers how many entries are not on the disk.
func (b *bucket) answerLacks(r *http.Request) (*http.Response, error) {
	var list []stamp
	if err := json.NewDecoder(io.LimitReader(r.Body, maxPart)).Decode(&list); err != nil {
		return nil, &problem{http.StatusBadRequest, err.Error()}
	}
	lacking, err := b.lacking(list, true)
	if err != nil {
		return nil, err
	}
	return respondJSON(r, len(lacking))
}

// answerStamps answers which entries are on the disk.
func (b *bucket) answerStamps(r *http.Request) (*http.Response, error) {
	from, err := strconv.ParseUint(r.FormValue("from"), 10, 64)
	if err != nil {
		return nil, &problem{http.StatusBadRequest, err.Error()}
	}
	page, err := b.stamps(from)
	if err != nil {
		return nil, err
	}
	return respondJSON(r, page)
}

func respondJSON(r *http.Request, answer any) (*http.Response, error) {
	body, err := json.Marshal(answer)
	if err != nil {
		return nil, err
	}
	return respond(r, http.StatusOK, http.Header{}, body), nil
}

// serveYield hands the state of a function to its standby, which has more of a bucket than this node can read.
func (s *Service) serveYield(r *http.Request) (*http.Response, error) {
	function := r.PathValue("function")
	h, err := Home(s.cfg.View(), function)
	if err != nil {
		return nil, err
	}
	if peer, _ := s.cfg.Peer(r); h.Node != s.cfg.Self.ID || h.Standby != peer.ID || r.FormValue("number") != strconv.FormatUint(h.Number, 10) {
		return nil, errMoves
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), pageTime) // who asks is no standby any more then
	defer cancel()
	if err := s.Move(ctx, function, h.Standby); err != nil {
		return nil, err
	}
	return respond(r, http.StatusNoContent, http.Header{}, nil), s.here(function).anew(r.PathValue("bucket"))
}
