package group

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Local reads work like this. A node with demand has a copy: its replica if it is a member of the group, and otherwise a
// read replica that follows the primary's log (feed.go). Every confirmInterval, the node notes the time and asks the
// primary for its position, which the primary confirms like a linearizable read. A copy that has reached that position has
// every write that was acknowledged before the noted time. The age of a copy is thus measured on one node's clock, from
// before the question. No delay or pause between the question and the read can make a copy look newer than it is.
//
// A copy without recent reads rests. It receives the writes, but has no confirmation and asks for none, so it serves nothing
// and its group can sleep. The next read waits for one confirmation instead of a new copy.

const (
	// MaxStaleness is the bound of local reads: they see every write that was acknowledged this long before they began.
	MaxStaleness    = 5 * time.Second
	confirmInterval = time.Second
	// maxConfirmations covers MaxStaleness for a copy that is always a few entries behind.
	maxConfirmations = 8
	// catchUpWait is how long a read waits for a copy that lacks the session's writes. The primary sends an entry together with
	// the response to its write. A large entry takes longer, so a distant node waits as long as a call to the primary would take.
	catchUpWait  = 20 * time.Millisecond
	maxNewCopies = 8 // per call of KeepCopies, so that a node that has started does not copy all state at once
)

// Copy is a database on this node that may be stale.
type Copy interface {
	View(func(*store.Tx) error) error
	Begin() (tx *store.Tx, end func(), err error)
}

// localCopy is a replica.Group or a replica.ReadReplica.
type localCopy interface {
	Copy
	Position(context.Context) (replica.Position, error)
	Progress() (group, applied uint64)
	Advanced() <-chan struct{}
}

// reader serves the local reads of one function. It exists while there is demand for them, or its copy rests.
type reader struct {
	*Service
	function string
	changed  chan struct{} // has a value if the placement may have changed, or the rest has ended
	rests    atomic.Bool   // changes under mu
	received atomic.Int64  // bytes of the feed since lastRead

	mu            sync.Mutex // guards the fields below
	lastRead      time.Time
	givenUp       bool            // the copy was too costly to keep, so only a read starts another
	waking        context.Context // done after the confirmation that readerFor asks for; nil before the first
	endWaking     context.CancelFunc
	wokenAt       time.Time
	roundTrip     time.Duration  // how long the latest confirmation took
	waited        time.Duration  // by the reads that went to the primary instead
	copy          localCopy      // nil if there is none
	confirmations []confirmation // for copy; oldest first
	problem       error          // why the last attempt to update or to confirm the copy failed
}

// confirmation says that a copy at a position has all writes that were acknowledged before a time.
type confirmation struct {
	position bookmark.Position
	asked    instant
}

// instant is a reading of two clocks. The monotonic clock stands still while the machine is suspended, and the wall
// clock can be set back, so the one that has advanced more counts.
type instant struct{ monotonic, wall time.Time }

func currentInstant() instant {
	now := time.Now()
	return instant{now, now.Round(0)}
}

func (i instant) age() time.Duration { return max(time.Since(i.monotonic), time.Since(i.wall)) }

// KeepCopies names the functions whose copies rest on this node instead of being deleted, and starts a few of the missing ones.
// The caller repeats it every few seconds, each time with a new map.
func (s *Service) KeepCopies(functions map[string]bool) {
	s.keptCopies.Store(&functions)
	started := 0
	for function := range functions {
		if _, exists := s.readers.Load(function); !exists && started < maxNewCopies && s.keepsCopy(function) {
			s.startReader(function, time.Time{})
			started++
		}
	}
}

// keepsCopy reports whether a function's copy may rest here. The primary needs none, and unopened groups must stay so.
func (s *Service) keepsCopy(function string) bool {
	kept, key := s.keptCopies.Load(), Main(function)
	if kept == nil || !(*kept)[function] || s.IsUnopened(key) {
		return false
	}
	primary := s.primaryOf(s.cfg.View(), key)
	return primary != "" && primary != s.cfg.Self.ID
}

// ExpectReads counts a request as a read, so that a resting copy is confirmed before the function needs it. It does not block.
func (s *Service) ExpectReads(function string, since time.Time) {
	if s.keepsCopy(function) {
		s.readerFor(function, since)
	}
}

// readerFor notes a read that may be local, and returns the function's reader. It returns nil if this node may not have a
// copy, or needs none. It asks for a confirmation at once if the copy rests, or if since is new, as it is after a deploy.
func (s *Service) readerFor(function string, since time.Time) *reader {
	v := s.cfg.View()
	if s.checkReadReplica(v, function, s.cfg.Self) != nil {
		return nil
	}
	if g := s.ReplicaOf(v, function); g != nil && g.Reads() && g.Status().Voters() == 1 { // a current read takes no round trip
		return nil
	}

	r := s.startReader(function, time.Now())
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.rests.Swap(false) || r.wokenAt.Before(since) {
		r.wokenAt = time.Now()
		r.waking, r.endWaking = context.WithTimeout(context.Background(), confirmInterval)
		r.notify()
	}
	r.lastRead, r.givenUp = time.Now(), false
	r.received.Store(0)
	return r
}

// startReader returns a function's reader, and starts it unless it is running.
func (s *Service) startReader(function string, lastRead time.Time) *reader {
	entry, ok := s.readers.Load(function)
	if !ok {
		r := &reader{Service: s, function: function, changed: make(chan struct{}, 1), lastRead: lastRead, endWaking: func() {}}
		if entry, ok = s.readers.LoadOrStore(function, r); !ok && !s.jobs.start("read locally", function, r.run) {
			s.readers.Delete(function) // its predecessor is just ending
		}
	}
	return entry.(*reader)
}

// ReadCopy is a local read for a kind whose reads outlast a Call. It passes this node's copy to begin, if the copy may serve
// the request and has all writes that were acknowledged before since. begin reports whether it has taken a snapshot.
//
// If it has not, the caller reads at the primary and then calls done, so that the wait counts as demand for a read replica.
func (s *Service) ReadCopy(ctx context.Context, function string, since time.Time, begin func(Copy) bool) (done func()) {
	session := SessionOf(ctx, function)
	if session == nil {
		return func() {}
	}
	r := s.readerFor(function, time.Time{})
	if r == nil {
		return func() {}
	}
	db, asked := r.usableCopy(session.position(), MaxStaleness)
	if db != nil && asked.monotonic.After(since) && begin(db) {
		s.BeginProof(ctx, function, false).End(replica.Confirmation{}) // the copy may be ahead of a deposed primary
		return func() {}
	}
	began := time.Now()
	return func() { r.noteWait(began) }
}

// checkReadReplica returns an error unless a node may keep a copy of a function's state for local reads.
func (s *Service) checkReadReplica(v *perigee.View, function string, node perigee.NodeClaims) error {
	if _, ok := MayStore(v, function, node); !ok || v.Desired.Functions[function] == nil || v.Desired.Revoked[node.ID] {
		return Errorf(http.StatusForbidden, "%s may not store the state of %.80q", node.ID, function)
	}
	if g := s.ReplicaOf(v, function); g != nil && s.OnHold(v, g) {
		return RetryLater("a restore of %s has not finished", function)
	}
	return checkReplicaCall(v, replica.CallMessages, Main(function), node.ID, s.cfg.Self.ID)
}

// noteWait records a read that began at a time and went to the primary.
func (r *reader) noteWait(began time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waited += time.Since(began)
}

// serve answers a read from the copy, if that is recent enough and has reached a position. Otherwise it returns nil.
func (r *reader) serve(c *Call, required bookmark.Position, since time.Time) *http.Response {
	limit := MaxStaleness
	if c.AllowStale {
		limit, since = c.MaxAge, time.Time{}
	}
	db, asked := r.usableCopy(required, limit)
	if db == nil || asked.monotonic.Before(since) {
		return nil
	}
	return c.answerFrom(db, asked.age())
}

// usableCopy returns the copy and the time of its confirmation, or nil unless it is recent enough and has reached a position.
func (r *reader) usableCopy(required bookmark.Position, maxAge time.Duration) (localCopy, instant) {
	r.mu.Lock()
	waking, hasCopy, patience := r.waking, r.copy != nil, max(catchUpWait, r.roundTrip)
	r.mu.Unlock()
	if waking != nil && hasCopy && required != bookmark.Unknown { // the question is on its way, so it beats a call to the primary
		<-waking.Done()
	}

	db, _, ok := r.latestConfirmation()
	if !ok || !awaitPosition(db, required, patience) {
		return nil, instant{}
	}
	current, asked, ok := r.latestConfirmation()
	if !ok || current != db || asked.age() > maxAge {
		return nil, instant{}
	}
	return db, asked
}

// latestConfirmation returns the copy, and when it last had all acknowledged writes. ok is false if that is unknown.
func (r *reader) latestConfirmation() (db localCopy, asked instant, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.copy == nil {
		return nil, asked, false
	}
	group, applied := r.copy.Progress()
	if h := LatestPrimary(r.cfg.View(), r.function); h == nil || IDOf(h) > group { // a promotion or restore has replaced it
		return r.copy, asked, false
	}
	for _, c := range slices.Backward(r.confirmations) {
		if c.position.Group == group && c.position.Index <= applied {
			return r.copy, c.asked, true
		}
	}
	return r.copy, asked, false
}

// awaitPosition reports whether a copy reaches a position in time.
func awaitPosition(db localCopy, required bookmark.Position, patience time.Duration) bool {
	var advanced <-chan struct{}
	var timeout <-chan time.Time
	for {
		at := PositionOf(db)
		if reached := !at.Before(required); reached || required.Group != at.Group {
			return reached
		}
		if timeout == nil {
			timeout = time.After(patience)
		} else {
			select {
			case <-advanced:
			case <-timeout:
				return false
			}
		}
		advanced = db.Advanced()
	}
}

// ReadReplica is a copy that only serves local reads.
type ReadReplica struct {
	perigee.ReadReplicaStatus
	Copy Copy `json:"-"` // nil on other nodes; its View fails with store.ErrClosed while there is no data
}

// ReadReplicas returns this node's read replicas by function. If function is not "", it returns only that one.
func (s *Service) ReadReplicas(function string) map[string]ReadReplica {
	list := map[string]ReadReplica{}
	for _, entry := range s.readers.Range {
		r := entry.(*reader)
		db, asked, confirmed := r.latestConfirmation()
		if _, ok := db.(*replica.ReadReplica); !ok || (function != "" && function != r.function) {
			continue
		}
		out := ReadReplica{Node: s.cfg.Self.ID, Current: confirmed && asked.age() <= MaxStaleness, Resting: r.rests.Load(), Copy: db}
		if confirmed {
			out.Confirmed = time.Now().Add(-asked.age()).UTC()
		}
		r.mu.Lock()
		if !out.Current && !out.Resting && r.problem != nil {
			out.Problem = r.problem.Error()
		}
		r.mu.Unlock()
		list[r.function] = out
	}
	return list
}

// notifyLocalReadersOfView makes the readers compare themselves with the View at once.
func (s *Service) notifyLocalReadersOfView() {
	for _, entry := range s.readers.Range {
		entry.(*reader).notify()
	}
}

func (r *reader) notify() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}
