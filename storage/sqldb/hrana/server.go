// Package hrana serves libSQL's protocol, Hrana over HTTP, in the versions 1 to 3 with JSON. It translates to the
// messages of package sqlapi, and runs no SQL itself.
//
// A stream is one connection to a database. Each response carries a new random baton, with which the next request
// continues the stream. The package starts no goroutines, apart from the timers that close idle streams.
package hrana

import (
	"context"
	"crypto/rand"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// idleTimeout only frees memory. The primary ends an idle transaction much sooner.
const idleTimeout = time.Hour

// Conn is a connection to a database. It is used by one goroutine at a time.
type Conn interface {
	// Run reports every failure in the response. It must not return data that a failover could undo, because a client's
	// output cannot be held back.
	Run(context.Context, *sqlapi.Request) *sqlapi.Response
	// Close rolls an open transaction back.
	Close()
}

// Server has the streams of clients that have the same rights. Its methods are safe for concurrent use.
type Server struct {
	// Open returns a connection without waiting for the network.
	Open func(database string) Conn
	// MaxStreams is the number of streams from which a new one replaces an idle one without a transaction.
	MaxStreams int

	storedBytes atomic.Int64 // the size of the SQL texts of all streams

	mu     sync.Mutex         // guards the fields below
	idle   map[string]*stream // by baton; a stream is absent while a request uses it
	inUse  int
	closed bool
}

// acquire returns the stream of a baton, or a new one for "". The caller must call release.
func (s *Server) acquire(database, baton string) (*stream, *Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.idle[baton]
	switch {
	case baton == "" && !s.makeRoomLocked():
		return nil, errorf("TOO_MANY_STREAMS", "%d connections are in use: try again later", s.MaxStreams).withStatus(http.StatusServiceUnavailable)
	case baton == "":
		st = &stream{server: s, database: database, conn: s.Open(database)}
	case st == nil || st.database != database:
		return nil, errorf("STREAM_EXPIRED", "the stream has expired, or its baton was already used: open a new one")
	default:
		st.expiry.Stop()
		delete(s.idle, baton)
	}
	s.inUse++
	return st, nil
}

func (s *Server) makeRoomLocked() bool {
	if len(s.idle)+s.inUse < s.MaxStreams {
		return true
	}
	oldest := ""
	for baton, st := range s.idle {
		if st.isReplaceable() && (oldest == "" || st.usedAt.Before(s.idle[oldest].usedAt)) {
			oldest = baton
		}
	}
	s.dropLocked(oldest)
	return oldest != ""
}

func (s *Server) dropLocked(baton string) {
	if st := s.idle[baton]; st != nil {
		delete(s.idle, baton)
		st.expiry.Stop()
		st.close()
	}
}

// release returns the baton that continues a stream, or nil if the stream has ended.
func (s *Server) release(ctx context.Context, st *stream) *string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inUse--
	if s.closed || st.conn == nil || ctx.Err() != nil { // a client that has left never gets the baton
		st.close()
		return nil
	}
	if s.idle == nil {
		s.idle = map[string]*stream{}
	}
	baton := rand.Text()
	s.idle[baton], st.usedAt = st, time.Now()
	st.expiry = time.AfterFunc(idleTimeout, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.dropLocked(baton)
	})
	return &baton
}

// Close ends the idle streams at once, and the others with their requests.
func (s *Server) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for baton := range s.idle {
		s.dropLocked(baton)
	}
}
