package group

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/replica"
)

// headerBookmark in a primary's response names a position that includes everything that the call has read or written.
const headerBookmark = "Perigee-Bookmark"

// Session connects the calls that one request makes to its function's state. Only calls with a Session can be read
// locally, and only they count as the traffic that the primary follows. Its methods are safe for concurrent use.
type Session struct {
	function string
	caller   placement.StateCaller

	related *bookmark.Set // what the client and the other functions of the request have written; may be nil
	safe    bool          // see MarkSafe
	since   time.Time     // see RequireSince

	sharesProofs bool // see ShareProofs
	gatewayVote  replica.Vote
	depth        int // of the request among nested calls

	allowsLeases bool                        // see AllowLeases
	guest        atomic.Pointer[scope.Scope] // set once it may have read under a lease

	mu   sync.Mutex        // guards the fields below
	seen bookmark.Position // the latest that a primary has reported
	// required came from a client, or is bookmark.Unknown. A call that reaches the primary afterwards supersedes it, so a
	// forged bookmark costs one round trip and is not handed back.
	required       bookmark.Position
	requirements   int    // counts the changes of required
	adopted        uint64 // the latest change of related that required includes
	reachedPrimary bool
	rounds         int // see QuorumRounds
}

type sessionKey struct{}

// WithSession starts the Session of a request to a function. If current is set, its reads see all writes that were
// acknowledged before it began.
func WithSession(ctx context.Context, function string, caller placement.StateCaller, current bool) context.Context {
	s := &Session{function: function, caller: caller, related: bookmark.From(ctx), depth: perigee.DepthFrom(ctx)}
	if current {
		s.required = bookmark.Unknown
	}
	return context.WithValue(ctx, sessionKey{}, s)
}

// SessionOf returns the Session of a request to a function, or nil.
func SessionOf(ctx context.Context, function string) *Session {
	if s, ok := ctx.Value(sessionKey{}).(*Session); ok && s.function == function {
		return s
	}
	return nil
}

// Caller returns where the request comes from. The Session may be nil.
func (s *Session) Caller() placement.StateCaller {
	if s == nil {
		return placement.StateCaller{}
	}
	return s.caller
}

// MarkSafe notes that the request has a safe method, such as GET. It must be called before the Session is used.
func (s *Session) MarkSafe() { s.safe = true }

// IsSafe reports whether MarkSafe was called. The Session may be nil. Only such requests read databases and blobs locally
// without asking for it: others tend to read a row or an object and save it again, which would undo the writes that a copy lacks.
func (s *Session) IsSafe() bool { return s != nil && s.safe }

// RequireSince makes local reads see all writes that were acknowledged before a time, such as the migrations of the
// revision. It must be called before the Session is used.
func (s *Session) RequireSince(t time.Time) { s.since = t }

// Since returns the time of RequireSince.
func (s *Session) Since() time.Time { return s.since }

// NoteRead makes the request's later reads see what a primary has shown it outside Route.
func NoteRead(ctx context.Context, function string, at bookmark.Position) {
	if s := SessionOf(ctx, function); s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.seen = bookmark.Later(s.seen, at)
	}
}

// NoteWrite makes the later reads of a request, of its calls and of its callers see a write that Route could not locate. at
// may be bookmark.Unknown.
func NoteWrite(ctx context.Context, function string, at bookmark.Position) {
	if s := SessionOf(ctx, function); s != nil {
		s.require(at)
	}
	shareWrite(ctx, function, at)
}

func shareWrite(ctx context.Context, function string, at bookmark.Position) {
	if related := bookmark.From(ctx); related != nil {
		related.Add(bookmark.Written, bookmark.KeyOf(function), at)
	}
}

// Bookmark returns a text for UseBookmark that stands for the Session's writes, and for the bookmarks that it has used.
// A nil Session knows nothing about them, and returns a bookmark that only the primary satisfies.
func (s *Session) Bookmark() string {
	if s == nil {
		return bookmark.Unknown.String()
	}
	return s.position().String()
}

// UseBookmark makes later reads see the writes that a bookmark stands for. It ignores "". After any other invalid text,
// the next read goes to the primary, as all reads of a nil Session do.
func (s *Session) UseBookmark(text string) {
	if s != nil && text != "" {
		s.require(bookmark.Parse(text))
	}
}

func (s *Session) require(b bookmark.Position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.required = bookmark.Later(s.required, b)
	s.requirements++
}

// position returns what a copy must have applied to serve the Session.
func (s *Session) position() bookmark.Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.related != nil {
		if b, change := s.related.Required(bookmark.KeyOf(s.function)); change > s.adopted {
			s.required, s.adopted = bookmark.Later(s.required, b), change
			s.requirements++
		}
	}
	return bookmark.Later(s.seen, s.required)
}

// Route serves a call from this node's copy if Call.LocalRead allows that, and otherwise sends it to the primary. During a
// failover, it repeats a call that is repeatable or has not started. The response must begin within forwardTimeout, and
// its body may be a stream.
func (s *Service) Route(c *Call) (*http.Response, error) {
	if c.Cell != 0 { // bookmarks and proofs are those of cell 0
		resp, err := s.routeToPrimary(c)
		takeBookmark(resp)
		takeConfirmation(resp)
		return resp, err
	}

	session := SessionOf(c.Request.Context(), c.Function)
	if session == nil {
		countForInstance(c)
		resp, err := s.routeWithProof(c, session)
		if b := takeBookmark(resp); !c.ReadOnly {
			shareWrite(c.Request.Context(), c.Function, b)
		}
		return resp, err
	}

	required := session.position()
	if c.LocalRead {
		if r := s.readerFor(c.Function, time.Time{}); r != nil {
			if resp := r.serve(c, required, session.since); resp != nil {
				s.BeginProof(c.Request.Context(), c.Function, false).End(replica.Confirmation{}) // the copy may be ahead of a deposed primary
				return resp, nil
			}
			defer r.noteWait(time.Now())
		}
	}
	return s.routeInSession(c, session)
}

// routeInSession sends a call to the primary, and notes how recent a copy must be for the session's later local reads.
func (s *Service) routeInSession(c *Call, session *Session) (*http.Response, error) {
	session.mu.Lock()
	requirements := session.requirements
	c.operation = &placement.StateOperation{Region: session.caller.Region, Trip: session.caller.EachOperation || !session.reachedPrimary}
	session.reachedPrimary = true
	session.mu.Unlock()

	resp, err := s.routeWithProof(c, session)
	b := takeBookmark(resp)
	if !c.ReadOnly {
		shareWrite(c.Request.Context(), c.Function, b)
	}

	if b != bookmark.Unknown {
		session.mu.Lock()
		session.seen = bookmark.Later(session.seen, b)
		// The primary's answer supersedes only what was required before the call began.
		if session.requirements == requirements {
			session.required = bookmark.Position{}
		}
		session.mu.Unlock()
	} else if !c.ReadOnly { // it may have been applied, or has failed because of a value that the copy lacks
		session.require(bookmark.Unknown)
	}
	return resp, err
}

// takeBookmark removes the bookmark from a response, which may be nil. It returns bookmark.Unknown if there is none.
func takeBookmark(resp *http.Response) bookmark.Position {
	if resp == nil {
		return bookmark.Unknown
	}
	defer resp.Header.Del(headerBookmark)
	return bookmark.Parse(resp.Header.Get(headerBookmark))
}

// headerOperation carries Call.operation to the primary as "TRIP;REGION", where TRIP is true or false.
const headerOperation = "Perigee-Operation"

func formatOperation(op *placement.StateOperation) string {
	return fmt.Sprintf("%t;%s", op.Trip, op.Region)
}
