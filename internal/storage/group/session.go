package group

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/replica"
	"github.com/perigee-edge/perigee/placement"
)

// headerBookmark in a primary's response names a position that includes everything that the call has read or written.
const headerBookmark = "Perigee-Bookmark"

// bookmark is a position in a function's history. A later group replaces the earlier ones, and has all their writes that
// still exist.
type bookmark struct{ group, index uint64 }

// unknownPosition is a bookmark that no copy reaches, so it sends a read to the primary.
var unknownPosition = bookmark{math.MaxUint64, math.MaxUint64}

func (b bookmark) String() string {
	return strconv.FormatUint(b.group, 36) + "-" + strconv.FormatUint(b.index, 36)
}

// parseBookmark returns unknownPosition for invalid text.
func parseBookmark(text string) bookmark {
	first, second, _ := strings.Cut(text, "-")
	group, errGroup := strconv.ParseUint(first, 36, 64)
	index, errIndex := strconv.ParseUint(second, 36, 64)
	if errGroup != nil || errIndex != nil {
		return unknownPosition
	}
	return bookmark{group, index}
}

func (b bookmark) before(other bookmark) bool {
	return cmp.Or(cmp.Compare(b.group, other.group), cmp.Compare(b.index, other.index)) < 0
}

func later(a, b bookmark) bookmark {
	if a.before(b) {
		return b
	}
	return a
}

// Session connects the calls that one request makes to its function's state. Only calls with a Session can be read
// locally, and only they count as the traffic that the primary follows. Its methods are safe for concurrent use.
type Session struct {
	function string
	caller   placement.StateCaller

	sharesProofs bool // see ShareProofs
	gatewayVote  replica.Vote
	depth        int // of the request among nested calls

	mu   sync.Mutex // guards the fields below
	seen bookmark   // the latest that a primary has reported
	// required came from a client, or is unknownPosition. A call that reaches the primary afterwards supersedes it, so a
	// forged bookmark costs one round trip and is not handed back.
	required       bookmark
	requirements   int // counts the changes of required
	reachedPrimary bool
	rounds         int // see QuorumRounds
}

type sessionKey struct{}

// WithSession starts the Session of a request to a function. If current is set, its reads see all writes that were
// acknowledged before it began.
func WithSession(ctx context.Context, function string, caller placement.StateCaller, current bool) context.Context {
	s := &Session{function: function, caller: caller, depth: perigee.DepthFrom(ctx)}
	if current {
		s.required = unknownPosition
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

// Bookmark returns a text for UseBookmark that stands for the Session's writes, and for the bookmarks that it has used.
// A nil Session knows nothing about them, and returns a bookmark that only the primary satisfies.
func (s *Session) Bookmark() string {
	if s == nil {
		return unknownPosition.String()
	}
	return s.position().String()
}

// UseBookmark makes later reads see the writes that a bookmark stands for. It ignores "". After any other invalid text,
// the next read goes to the primary, as all reads of a nil Session do.
func (s *Session) UseBookmark(text string) {
	if s != nil && text != "" {
		s.require(parseBookmark(text))
	}
}

func (s *Session) require(b bookmark) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.required = later(s.required, b)
	s.requirements++
}

// position returns what a copy must have applied to serve the Session.
func (s *Session) position() bookmark {
	s.mu.Lock()
	defer s.mu.Unlock()
	return later(s.seen, s.required)
}

// Route serves a call from this node's copy if Call.LocalRead allows that, and otherwise sends it to the primary. During a
// failover, it repeats a call that is repeatable or has not started. The response must begin within forwardTimeout, and
// its body may be a stream.
func (s *Service) Route(c *Call) (*http.Response, error) {
	session := SessionOf(c.Request.Context(), c.Function)
	if session == nil {
		resp, err := s.routeWithProof(c, session)
		takeBookmark(resp)
		return resp, err
	}
	if c.LocalRead {
		if r := s.readerFor(c.Function); r != nil {
			if resp := r.serve(c, session.position()); resp != nil {
				s.BeginProof(c.Request.Context(), c.Function, false).End(replica.Confirmation{}) // the copy may be ahead of a deposed primary
				return resp, nil
			}
			defer r.noteWait(time.Now())
		}
	}
	session.mu.Lock()
	requirements := session.requirements
	c.operation = &placement.StateOperation{Region: session.caller.Region, Trip: session.caller.EachOperation || !session.reachedPrimary}
	session.reachedPrimary = true
	session.mu.Unlock()

	resp, err := s.routeWithProof(c, session)
	if b := takeBookmark(resp); b != unknownPosition {
		session.mu.Lock()
		if session.seen = later(session.seen, b); session.requirements == requirements {
			session.required = bookmark{}
		}
		session.mu.Unlock()
	} else if !c.ReadOnly { // it may have been applied, or has failed because of a value that the copy lacks
		session.require(unknownPosition)
	}
	return resp, err
}

// takeBookmark removes the bookmark from a response, which may be nil. It returns unknownPosition if there is none.
func takeBookmark(resp *http.Response) bookmark {
	if resp == nil {
		return unknownPosition
	}
	defer resp.Header.Del(headerBookmark)
	return parseBookmark(resp.Header.Get(headerBookmark))
}

// headerOperation carries Call.operation to the primary as "TRIP;REGION", where TRIP is true or false.
const headerOperation = "Perigee-Operation"

func formatOperation(op *placement.StateOperation) string {
	return fmt.Sprintf("%t;%s", op.Trip, op.Region)
}
