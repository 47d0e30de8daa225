package state

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// A home hands on in an order in which no write can be lost, whatever dies in between: the other node copies while
// writes go on; then requests wait until it has all; this node notes that it is not the home any more, and only
// then tells the other one, again and again until that has claimed the state.

const (
	settleTime = 900 * time.Millisecond // for the last writes to be copied, while requests wait
	takeAgain  = 50 * time.Millisecond
)

// candidates returns the nodes that may take a function's state over from one, the best first: far from it, so that
// one accident does not end both.
func candidates(v *perigee.View, function string, from perigee.NodeClaims) (list []perigee.NodeID) {
	far := func(p *perigee.Peer) int {
		switch {
		case p.Region != from.Region:
			return 0
		case p.Zone != from.Zone:
			return 1
		}
		return 2
	}
	turn := func(id perigee.NodeID) uint32 { // functions spread over the nodes
		h := fnv.New32a()
		_, _ = io.WriteString(h, function+"\x00"+string(id))
		return h.Sum32()
	}
	if v.Desired.Functions[function] == nil {
		return nil // where it may be is not known yet, or no more
	}
	for id, p := range v.Observed.Nodes {
		if _, ok := mayHave(v, function, p.NodeClaims); ok && id != from.ID && p.State == perigee.NodeAlive && !p.Draining && !p.Full && !v.Desired.Revoked[id] {
			list = append(list, id)
		}
	}
	slices.SortFunc(list, func(a, b perigee.NodeID) int {
		return cmp.Or(cmp.Compare(far(v.Observed.Nodes[a]), far(v.Observed.Nodes[b])), cmp.Compare(turn(a), turn(b)), cmp.Compare(a, b))
	})
	return list
}

// Move hands the state of a function, whose home this node is, to another one, and returns when that is the home.
func (s *Service) Move(ctx context.Context, function string, to perigee.NodeID) error {
	return s.move(ctx, function, to, false)
}

// move is Move; with back, the other node gives the state back as soon as this one can have it.
func (s *Service) move(ctx context.Context, function string, to perigee.NodeID, back bool) error {
	v := s.cfg.View()
	h, _ := Home(v, function)
	switch {
	case h == nil || h.Node != s.cfg.Self.ID:
		return fmt.Errorf("move the state of %s: %s is not its home", function, s.cfg.Self.ID)
	case to == h.Node:
		return nil
	case v.Observed.Nodes[to] == nil:
		return fmt.Errorf("move the state of %s: there is no node %s", function, to)
	}
	if rule, ok := mayHave(v, function, v.Observed.Nodes[to].NodeClaims); !ok {
		return fmt.Errorf("move the state of %s: %s may not have it: %s", function, to, rule)
	}
	p, err := s.part(function)
	if err != nil {
		return err
	}
	if h.Standby != to {
		if err := s.appoint(ctx, p, h, to, true); err != nil {
			return fmt.Errorf("move the state of %s: %w", function, err)
		}
	}
	for {
		if err := s.await(ctx, p, h, to); err != nil {
			return fmt.Errorf("move the state of %s: %s has no whole copy yet: %w", function, to, err)
		}
		done, err := s.handOver(ctx, p, h, to)
		if err != nil {
			return fmt.Errorf("move the state of %s: %w", function, err)
		}
		if done {
			return s.pass(ctx, p, h, to, back)
		}
	}
}

// appoint has another node keep the copy while this one is the home that h says. Unless it must, it leaves the choice
// to whoever has made one since: a move waits for the node that it chose.
func (s *Service) appoint(ctx context.Context, p *part, h *perigee.Home, to perigee.NodeID, must bool) error {
	p.claims.Lock()
	defer p.claims.Unlock()
	now, _ := Home(s.cfg.View(), p.function)
	if now == nil || now.Node != h.Node || now.Number != h.Number || now.Standby != h.Standby && !must {
		return nil
	}
	return s.cfg.Claim(ctx, p.function, h.Number, to)
}

// await waits until the copy on another node lacks nothing that was written before the wait.
func (s *Service) await(ctx context.Context, p *part, h *perigee.Home, to perigee.NodeID) error {
	want, err := p.lasts()
	if err != nil {
		return err
	}
	p.expect(want)
	defer p.expect(nil)
	for !p.has(to, want) {
		if now, _ := Home(s.cfg.View(), p.function); now == nil || now.Number != h.Number || now.Standby != to {
			return errors.New("another node was made the home or the standby meanwhile")
		}
		select {
		case <-time.After(2 * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// expect has the copy hear of some places, also if their entries have ended meanwhile.
func (p *part) expect(lasts map[string]uint64) {
	p.mu.Lock()
	p.awaited = lasts
	p.mu.Unlock()
	p.wrote()
}

// lasts returns the place of the last write of each bucket.
func (p *part) lasts() (map[string]uint64, error) {
	out := map[string]uint64{}
	for name, b := range p.all() {
		size, err := b.Size()
		if err != nil {
			return nil, err
		}
		out[name] = size.Last
	}
	return out, nil
}

// has reports whether a copy on another node has these writes.
func (p *part) has(node perigee.NodeID, lasts map[string]uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.standby.node != node {
		return false
	}
	for name, last := range lasts {
		if next, ok := p.standby.next[name]; !ok || next <= last {
			return false
		}
	}
	return true
}

// handOver lets requests wait until the copy has all, and notes on the disk that this node is not the home any more.
func (s *Service) handOver(ctx context.Context, p *part, h *perigee.Home, to perigee.NodeID) (done bool, err error) {
	p.gate.Lock()
	defer p.gate.Unlock()
	if err := s.obey(p, h); err != nil {
		return errors.Is(err, errMoves), nil // it was handed on before
	}
	ctx, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	if err := s.await(ctx, p, h, to); err != nil {
		return false, nil // it is slower than the writes: try again
	}
	if err := p.become(handed, h.Number); err != nil {
		return false, err
	}
	p.passes, p.back = true, ""
	return true, nil
}

// pass tells the other node that it is the home, until it is.
func (s *Service) pass(ctx context.Context, p *part, h *perigee.Home, to perigee.NodeID, back bool) error {
	for {
		next, err := s.give(ctx, p.function, h, to, back)
		now, _ := Home(s.cfg.View(), p.function)
		if err == nil || now != nil && now.Number > h.Number {
			p.gate.Lock()
			defer p.gate.Unlock()
			if p.role != handed || p.number != h.Number {
				return nil // it was told twice, and went on after the first answer
			}
			if p.passes = false; err != nil {
				return nil // the answer was lost
			}
			return p.copyFrom(h.Number+1, next)
		}
		select {
		case <-time.After(takeAgain):
		case <-ctx.Done():
			return fmt.Errorf("the state of %s is handed to %s, which does not answer; it is told again until it does: %w", p.function, to, err)
		}
	}
}

// takeRequest is the word by which a home makes another node the home.
type takeRequest struct {
	Number uint64 `json:"number"` // the home that ends
	Back   bool   `json:"back"`   // it wants to be the home again when it can
}

// give sends the word once. It returns where the writes of the new home begin.
func (s *Service) give(ctx context.Context, function string, h *perigee.Home, to perigee.NodeID, back bool) (next map[string]uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	text, err := json.Marshal(takeRequest{h.Number, back})
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/state/take/"+function, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	resp, err := s.cfg.Control(to).RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", resp.Status, b)
	}
	return next, json.Unmarshal(b, &next)
}

// serveTake makes this node the home, as the one before it wishes.
func (s *Service) serveTake(r *http.Request) (*http.Response, error) {
	var from takeRequest
	if err := json.NewDecoder(io.LimitReader(r.Body, 1<<20)).Decode(&from); err != nil {
		return nil, &problem{http.StatusBadRequest, err.Error()}
	}
	function := r.PathValue("function")
	v := s.cfg.View()
	h, _ := Home(v, function)
	peer, ok := s.cfg.Peer(r)
	if !ok || h == nil || peer.ID != h.Node && h.Node != s.cfg.Self.ID || h.Number < from.Number || h.Number > from.Number+1 {
		return nil, &problem{http.StatusConflict, fmt.Sprintf("%s is not the home of the state of %s", peer.ID, function)}
	}
	standby := perigee.NodeID("")
	if _, ok := mayHave(v, function, peer); ok {
		standby = peer.ID
	}
	next, err := s.claim(r.Context(), function, from.Number+1, standby)
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(next)
	if err != nil {
		return nil, err
	}
	if p := s.here(function); p != nil && from.Back && standby != "" {
		p.gate.Lock()
		p.back = standby
		p.gate.Unlock()
	}
	return respond(r, http.StatusOK, http.Header{}, b), nil
}

// claim makes this node the home with the copy that it has. It returns where its writes begin; nil = not known any more.
func (s *Service) claim(ctx context.Context, function string, number uint64, standby perigee.NodeID) (next map[string]uint64, err error) {
	p, err := s.part(function)
	if err != nil {
		return nil, err
	}
	p.gate.Lock()
	defer p.gate.Unlock()
	if p.role == live && p.number == number { // it is told again, and may have written since
		return p.began, nil
	}
	if next, err = p.lasts(); err != nil {
		return nil, err
	}
	for name, b := range p.all() {
		next[name]++
		b.tell(next[name])
	}
	p.claims.Lock()
	defer p.claims.Unlock()
	if h, _ := Home(s.cfg.View(), function); h == nil || h.Number < number {
		if err := s.cfg.Claim(ctx, function, number, standby); err != nil {
			return nil, err
		}
	}
	if err := p.become(live, number); err != nil {
		return nil, err
	}
	p.began = next
	return next, nil
}

// Promote makes this node, which has a copy, the home of a function's state without asking the one that is. What that
// one has taken since stays on its disk, set aside. Without force, the copy must have been whole at some time.
func (s *Service) Promote(ctx context.Context, function string, force bool) error {
	h, _ := Home(s.cfg.View(), function)
	if h == nil {
		return fmt.Errorf("promote the state of %s: it has none", function)
	}
	if h.Node == s.cfg.Self.ID {
		return nil
	}
	p, err := s.part(function)
	if err != nil {
		return err
	}
	p.mu.Lock()
	n, whole := len(p.buckets), p.whole
	p.mu.Unlock()
	if n == 0 && (!force || h.Standby != s.cfg.Self.ID) {
		return fmt.Errorf("promote the state of %s: %s has no copy of it: if it is the standby, --force starts with empty buckets", function, s.cfg.Self.ID)
	}
	for name, b := range p.all() {
		if b.Info().Partial && !force {
			return fmt.Errorf("promote the state of %s: %s has only a part of bucket %s: --force promotes it anyway", function, s.cfg.Self.ID, name)
		}
	}
	if _, err := s.claim(ctx, function, h.Number+1, ""); err != nil {
		return fmt.Errorf("promote the state of %s: %w", function, err)
	}
	s.log.Warn("this node was made the home of state", "function", function, "before", h.Node, "copy", whole)
	return nil
}
