package runtime

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// No end of a request closes the handles that a resident instance has leaked. Responses, stubs, compression streams and
// ended connections are reclaimed where they are kept. An open connection or a running call cannot be told from one that
// is needed, so an instance whose table stays full of them is replaced.

const (
	// leakedAfter is how long a table of connections or files may refuse new ones.
	leakedAfter = 30 * time.Second
	// stuckAfter applies instead to requests and calls, which end by themselves. It also applies to an instance with
	// manyClients, who may need all of its handles.
	stuckAfter  = 10 * time.Minute
	manyClients = 16
)

// shortage describes a table that has refused every new handle for some time, and therefore still holds the same ones.
type shortage struct {
	handles string // their kind, for the log
	lasted  time.Duration
}

// watchHandles returns the function to which a table reports each attempt to open a handle, on the guest's goroutine. It
// returns nil if s is nil.
func (s *resident) watchHandles(handles string, tolerated time.Duration) func(full bool) {
	if s == nil {
		return nil
	}

	var fullSince time.Time
	return func(full bool) {
		switch {
		case !full:
			fullSince = time.Time{}
		case fullSince.IsZero():
			fullSince = time.Now()
		case time.Since(fullSince) >= tolerated:
			s.shortage = &shortage{handles, time.Since(fullSince)}
		}
	}
}

// replaceIfExhausted stops an instance that has run out of handles. The next request or call starts another.
func (s *resident) replaceIfExhausted() {
	short := s.shortage
	if short == nil {
		return
	}
	s.shortage = nil

	calls, sockets := s.mailbox.Channels()
	if s.mailbox.Connections()+calls+sockets >= manyClients && short.lasted < stuckAfter {
		return
	}

	text := fmt.Sprintf("%s is restarting, because it has been at its limit of open %s for %v: close those that it no longer needs",
		s.logSubject(), short.handles, short.lasted.Round(time.Second))
	s.q.exchange.Log.Renew() // The guest may have used up its limit.
	s.q.exchange.Log.Line(slog.LevelWarn, []byte(text))
	s.stop(websocket.CloseRestart, restartReason)
}
