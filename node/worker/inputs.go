package worker

import (
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/storage/sqldb"
)

// isInput reports whether the response to a guest's request may tell it of a write elsewhere. Replicated storage keeps track
// of its own answers, and static files never change.
func isInput(m *perigee.Manifest, r *http.Request) bool {
	if r.URL == nil || r.URL.Scheme != "http" {
		return true
	}
	host := strings.ToLower(r.URL.Host)
	if name, ok := strings.CutSuffix(host, ".state.internal"); ok {
		return m.State[name].Store == perigee.StoreNATS
	}
	return !strings.HasSuffix(host, sqldb.HostSuffix) && !strings.HasSuffix(host, ".blob.internal") && host != "files.assets.internal"
}

// noteResponse records a response or an error as an input, and also each part of the body as it arrives. resp may be nil.
func noteResponse(s *scope.Scope, resp *http.Response) {
	if s == nil {
		return
	}
	s.NoteInput()

	// The messages of a WebSocket are events of the mailbox.
	hasBody := resp != nil && resp.Body != nil && resp.Body != http.NoBody
	if hasBody && resp.StatusCode != http.StatusSwitchingProtocols {
		resp.Body = inputBody{resp.Body, s}
	}
}

type inputBody struct {
	io.ReadCloser
	scope *scope.Scope
}

func (b inputBody) Read(p []byte) (int, error) {
	defer b.scope.NoteInput()
	return b.ReadCloser.Read(p)
}
