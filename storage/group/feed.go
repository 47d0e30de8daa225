package group

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// This file keeps the copy of a reader current. Both of its requests to the primary carry a replica.Position as JSON.

const (
	// feedLifetime ends a feed before it keeps a retired connection open for long.
	feedLifetime = 45 * time.Second
	// restingFeedLifetime is what a resting copy asks for.
	restingFeedLifetime = 15 * time.Minute
	maxFeedRetryDelay   = 15 * time.Second
	confirmTimeout      = MaxStaleness - 2*confirmInterval // leaves time for a second attempt
	reviewBytes         = 1 << 20                          // a resting copy checks its cost and the disk after receiving this much
)

// confirmResponse is the primary's answer to a reader.
type confirmResponse struct {
	Group uint64 `json:"group"`
	Index uint64 `json:"index"`
	Bytes int64  `json:"bytes,omitempty"` // size of the state
}

// readerLoop holds what reader.run remembers between its passes.
type readerLoop struct {
	*reader
	bytes   int64 // size of the state when the primary last reported it
	resting bool  // in this pass

	readReplica *replica.ReadReplica // nil if there is none
	feedSource  perigee.NodeID       // "" while no feed runs
	stopFeed    func()               // returns when the feed has ended
}

// run maintains the copy until it is neither read nor kept, or the placement excludes this node. It then erases a read replica.
func (r *reader) run(ctx context.Context) {
	l := &readerLoop{reader: r, stopFeed: func() {}}
	defer r.readers.Delete(r.function)
	defer l.use(nil)
	ticker := time.NewTicker(confirmInterval)
	defer ticker.Stop()
	for due := true; ; {
		r.mu.Lock()
		l.resting = !placement.KeepsReadReplica(time.Since(r.lastRead))
		r.rests.Store(l.resting)
		tick := ticker.C
		if l.resting {
			tick, r.confirmations = nil, nil
			if placement.OutweighsCopy(r.received.Load(), l.bytes) || r.CheckSpare() != nil {
				r.givenUp, r.waited = true, 0
			}
		}
		givenUp, endWaking := r.givenUp, r.endWaking
		due = due || (r.waking != nil && r.waking.Err() == nil)
		r.mu.Unlock()
		if (l.resting && !r.keepsCopy(r.function)) || r.checkReadReplica(r.cfg.View(), r.function, r.cfg.Self) != nil {
			return
		}

		if givenUp {
			l.use(nil)
		} else if due || l.resting {
			if err := l.refresh(ctx); err != nil {
				r.noteProblem(err)
			}
			endWaking()
		}
		select {
		case <-tick:
			due = true
		case <-r.changed:
			due = l.resting
		case <-ctx.Done():
			return
		}
	}
}

func (r *reader) noteProblem(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problem = err
}

// refresh chooses the copy, and has the primary confirm it unless it rests.
func (l *readerLoop) refresh(ctx context.Context) error {
	v := l.cfg.View()
	primary := l.primaryOf(v, Main(l.function))
	if v.Observed.Nodes[primary] == nil {
		return fmt.Errorf("its primary %s is unknown", primary)
	}
	if g := l.ReplicaOf(v, l.function); g != nil && g.Status().HasData {
		l.use(g)
	} else if l.readReplica == nil {
		l.use(nil)
		return l.addReadReplica(ctx, primary)
	} else if err := l.follow(ctx, primary); err != nil {
		return err
	}
	if l.resting {
		return nil
	}
	position, err := l.copy.Position(ctx)
	if err != nil {
		l.use(nil)
		return err
	}
	c, err := l.confirm(ctx, primary, position)
	if p, ok := errors.AsType[*StatusError](err); ok && p.Status == http.StatusGone {
		l.use(nil)
	} else if err == nil {
		l.noteConfirmation(c)
	}
	return err
}

// use replaces the copy, which may be nil. Only the goroutine of run changes it, so that one reads it without the lock.
func (l *readerLoop) use(db localCopy) {
	if l.copy == db {
		return
	}
	l.mu.Lock()
	l.copy, l.confirmations = db, nil
	l.mu.Unlock()
	l.stopFeed()
	if l.readReplica != nil {
		l.readReplica.Erase()
		l.log.Info("removed a read replica", "function", l.function)
	}
	l.readReplica, _ = db.(*replica.ReadReplica)
}

// addReadReplica starts a read replica if the reads so far justify the copy.
func (l *readerLoop) addReadReplica(ctx context.Context, primary perigee.NodeID) (err error) {
	justified := func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return placement.AddsReadReplica(l.bytes, l.waited)
	}
	if !justified() { // asking again would keep the group awake
		return nil
	}
	var c confirmation // the zero value confirms nothing
	if l.resting {     // a confirmation would wake the group
		l.bytes, err = l.StoredBytes(ctx, Main(l.function))
	} else {
		c, err = l.confirm(ctx, primary, replica.Position{})
	}
	if err != nil || !justified() {
		return err
	}
	if need, room := store.RoomToLoad(l.bytes), l.unclaimedRoom(); room < need { // one optional copy displaces no other
		return fmt.Errorf("its copy does not fit: %w", NoRoom{Node: l.cfg.Self.ID, Need: need, Room: room})
	}
	st, err := l.Open()
	if err != nil {
		return err
	}
	l.use(st.Replicas.NewReadReplica())
	l.noteConfirmation(c) // the copy will be newer
	l.log.Info("adding a read replica", "function", l.function, "primary", primary)
	return l.follow(ctx, primary)
}

func (l *readerLoop) confirm(ctx context.Context, primary perigee.NodeID, p replica.Position) (c confirmation, err error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	asked := currentInstant()
	var answer confirmResponse
	if primary == l.cfg.Self.ID {
		answer, err = l.confirmAsPrimary(ctx, l.function, p)
	} else {
		request, _ := json.Marshal(p) // only numbers
		var body []byte
		if body, err = RequestFromPeer(ctx, l.cfg.Control(primary), http.MethodPost, "/state/confirm/"+l.function, bytes.NewReader(request)); err == nil {
			err = json.Unmarshal(body, &answer)
		}
	}
	if err != nil {
		return c, fmt.Errorf("its primary %s does not confirm it: %w", primary, err)
	}
	l.bytes = answer.Bytes
	return confirmation{bookmark.Position{Group: answer.Group, Index: answer.Index}, asked}, nil
}

func (r *reader) noteConfirmation(c confirmation) {
	_, asked, confirmed := r.latestConfirmation()
	r.mu.Lock()
	defer r.mu.Unlock()
	if confirmed && asked.age() <= MaxStaleness {
		r.problem = nil
	}
	r.roundTrip = min(c.asked.age(), confirmInterval)
	r.confirmations = append(r.confirmations[max(0, len(r.confirmations)+1-maxConfirmations):], c)
}

// follow keeps the read replica connected to the primary, or empty while the disk is almost full.
func (l *readerLoop) follow(ctx context.Context, primary perigee.NodeID) error {
	if err := l.CheckSpare(); err != nil {
		l.stopFeed()
		l.readReplica.Erase()
		return err
	}
	if l.feedSource == primary {
		return nil
	}
	l.stopFeed()
	ctx, cancel := context.WithCancel(ctx)
	done, db := make(chan struct{}), l.readReplica
	l.feedSource, l.stopFeed = primary, func() { cancel(); <-done; l.feedSource = "" }
	go func() {
		defer close(done)
		for delay := time.Duration(0); backoff.Sleep(ctx, delay); {
			began := time.Now()
			err := l.readFeed(ctx, primary, db)
			_, asked, confirmed := l.latestConfirmation()
			if lasted := time.Since(began); (confirmed && asked.age() < lasted) || lasted >= feedLifetime { // this feed has worked
				delay = 0
			} else {
				delay = min(2*delay+maxRetryPause, maxFeedRetryDelay)
			}
			if err != nil && ctx.Err() == nil {
				l.noteProblem(fmt.Errorf("it cannot follow its primary %s: %w", primary, err))
			}
		}
	}()
	return nil
}

func (r *reader) readFeed(ctx context.Context, primary perigee.NodeID, db *replica.ReadReplica) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lifetime := feedLifetime
	if r.rests.Load() {
		lifetime = restingFeedLifetime
	}
	patience := lifetime + lifetime/3 // a feed that is silent for longer has stalled
	stall := time.AfterFunc(patience, cancel)
	defer stall.Stop()
	position, err := db.Position(ctx)
	if err != nil {
		return err
	}
	body, _ := json.Marshal(position) // only numbers
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/state/feed/"+r.function+"?lifetime="+lifetime.String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := r.cfg.Control(primary).RoundTrip(request) // that connection is primed, and a snapshot moves to a lane
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return ResponseError(resp)
	}
	return db.Follow(flow.CheckedReader(io.TeeReader(resp.Body, r), func() error {
		stall.Reset(patience)
		return r.checkReadReplica(r.cfg.View(), r.function, r.cfg.Self)
	}))
}

// Write counts a part of the feed. A resting copy has no ticker, and an import could fill the disk before its next review.
func (r *reader) Write(p []byte) (int, error) {
	if total := r.received.Add(int64(len(p))); total%reviewBytes < int64(len(p)) && r.rests.Load() {
		r.notify()
	}
	return len(p), nil
}

// leadingReplica returns this node's replica if it may serve as the primary.
func (s *Service) leadingReplica(function string) (*replica.Group, error) {
	v := s.cfg.View()
	g := s.ReplicaOf(v, function)
	if g == nil || !g.Reads() || leadsDespiteLaterLeader(LatestPrimary(v, function), g, s.cfg.Self.ID) {
		return nil, RetryLater("%s is not the primary of the state of %s", s.cfg.Self.ID, function)
	}
	return g, s.checkReadReplica(v, function, s.cfg.Self)
}

func (s *Service) confirmAsPrimary(ctx context.Context, function string, p replica.Position) (answer confirmResponse, err error) {
	g, err := s.leadingReplica(function)
	if err != nil {
		return answer, err
	}
	answer.Group, _ = g.Progress()
	if answer.Index, err = g.Confirm(ctx, p); errors.Is(err, replica.ErrForked) {
		return answer, Errorf(http.StatusGone, "%v", err)
	} else if err == nil {
		answer.Bytes, err = sizeOf(g)
	}
	return answer, err
}

// sizeOf returns the bytes that a new copy of a function's state has to receive.
func sizeOf(g *replica.Group) (size int64, err error) {
	summary, err := g.Summary()
	if err != nil {
		return 0, err
	}
	return summary.Size, nil
}

// readPosition authorizes a reader's request and decodes its body.
func (s *Service) readPosition(r *http.Request, peer perigee.NodeClaims) (p replica.Position, err error) {
	if err := s.checkReadReplica(s.cfg.View(), r.PathValue("function"), peer); err != nil {
		return p, err
	}
	if err := json.NewDecoder(io.LimitReader(r.Body, 1<<10)).Decode(&p); err != nil {
		return p, Errorf(http.StatusBadRequest, "invalid position: %v", err)
	}
	return p, nil
}

func (s *Service) serveConfirm(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
	position, err := s.readPosition(r, peer)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), confirmTimeout)
	defer cancel()
	answer, err := s.confirmAsPrimary(ctx, r.PathValue("function"), position)
	if err != nil {
		return nil, err
	}
	return RespondJSON(r, answer)
}

// serveFeed checks the hard rules again before each part that it sends.
func (s *Service) serveFeed(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
	function := r.PathValue("function")
	position, err := s.readPosition(r, peer)
	if err != nil {
		return nil, err
	}
	g, err := s.leadingReplica(function)
	if err != nil {
		return nil, err
	}
	lifetime, _ := time.ParseDuration(r.URL.Query().Get("lifetime")) // an invalid one counts as the shortest
	out, in := io.Pipe()
	go func() { in.CloseWithError(g.Feed(r.Context(), position, in, max(lifetime, feedLifetime))) }() // ends with the request or the replica
	resp := Respond(r, http.StatusOK, http.Header{}, nil)
	resp.Header.Del("Content-Length")
	resp.ContentLength, resp.Body = -1, flow.CheckedBody(out, func() error { return s.checkReadReplica(s.cfg.View(), function, peer) })
	return resp, nil
}
