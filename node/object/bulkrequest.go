package object

import (
	"context"
	"io"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee/storage/group"
)

const (
	// headerSession in the response that opens a session identifies it.
	headerSession = "Perigee-Session"
	// paramSession makes a request the bulk stream of that session. The response repeats headerSession.
	paramSession = "session"
)

// runBulkStream gives a connection its bulk stream, and returns when that has ended. The link also works without one.
func (c *connection) runBulkStream() {
	s := c.link.router.service
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/?"+paramSession+"="+url.QueryEscape(c.session), nil) // the URL is valid
	out := newBulkStream(c.out)
	defer func() { out.Close() }()
	call := s.newCall(c.link.key, r)
	call.Stream = func() io.ReadCloser {
		out.Close()
		out = newBulkStream(c.out)
		return out
	}
	resp, err := s.cfg.Groups.Route(call)
	if err != nil {
		return
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK && resp.Header.Get(headerSession) == c.session {
		out.attach()
		c.in.deliverParts(resp.Body)
	}
}

// serveBulkStream attaches a request to one of the term's sessions.
func (t *term) serveBulkStream(r *http.Request, id string) (*http.Response, error) {
	s := t.findSession(id)
	if s == nil {
		return nil, group.Errorf(http.StatusGone, "the session has ended")
	}
	out := newBulkStream(s.out)
	out.attach()
	context.AfterFunc(r.Context(), func() { out.Close() })
	go s.in.deliverParts(r.Body)
	return streamResponse(r, http.Header{headerSession: {id}}, out), nil
}

func (t *term) findSession(id string) *session {
	t.mu.Lock()
	defer t.mu.Unlock()
	for s := range t.sessions {
		if s.id == id {
			return s
		}
	}
	return nil
}
