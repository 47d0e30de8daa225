package edgeproxy

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
)

// sessionLocal echoes the messages of an RPC session, and reports the position that its reads must see after them.
type sessionLocal struct{ replayingLocal }

func (sessionLocal) Invoke(ctx context.Context, _ *perigee.Function, _ perigee.RevisionID, w http.ResponseWriter, r *http.Request) (Result, error) {
	messages, _ := io.ReadAll(r.Body)
	required, _ := bookmark.From(ctx).Required(helloKey)

	w.Header().Set("Required", required.String())
	w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
	w.Header().Set(HeaderService, "session")
	_, err := w.Write(messages)
	return Result{Start: StartWarm}, err
}

func TestCallsOfARemoteStubCountAsWritesAtBothEnds(t *testing.T) {
	gateway := newGatewayFor(t, sessionLocal{}, "fra", func(*perigee.Manifest) {})
	for _, c := range []struct {
		name         string
		messages     int
		safe, cookie bool
		required     bookmark.Position
	}{
		{name: "plain call", messages: 1},
		{name: "stub", messages: 2, cookie: true, required: bookmark.Unknown},
		{name: "stub during a GET", messages: 2, safe: true, required: bookmark.Unknown},
	} {
		related := &bookmark.Set{}
		if c.safe {
			related.MarkSafe()
		}
		r := request("POST", "/", strings.NewReader(strings.Repeat("\x01\x02\x00\x00\x00hi", c.messages)))
		r.Header.Set("Content-Type", "application/vnd.perigee.rpc")
		r.Header.Set(HeaderService, `{"session":true}`)

		out := httptest.NewRecorder()
		gateway.ServeFunction(out, r.WithContext(bookmark.With(perigee.WithCall(t.Context(), 1, "front"), related)), Target{Function: "hello"})

		required, _ := related.Required(helloKey)
		equal(t, c.name+": the caller's reads", required, c.required)
		equal(t, c.name+": the callee's reads", out.Header().Get("Required"), c.required.String())
		equal(t, c.name+": the cookie", related.Positions(bookmark.Written) != nil, c.cookie)
	}
}
