package peercall

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
)

// TestAskAllReportsUnknownAndUnresponsiveNodes asks a nonexistent node, a healthy node and an unresponsive one.
func TestAskAllReportsUnknownAndUnresponsiveNodes(t *testing.T) {
	t.Parallel() // the test mostly waits
	members := []gossip.Member{{Peer: &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "a"}, State: perigee.NodeAlive}}}
	failed := func(p *perigee.Peer, err error) { t.Errorf("%s: %v", p.ID, err) }
	asked := ""
	ask := func(_ context.Context, p *perigee.Peer) error {
		asked += fmt.Sprint(p.ID)
		return nil
	}
	if err := AskAll(t.Context(), members, "nobody", ask, failed); err == nil || asked != "" {
		t.Errorf("nobody: asked %q, %v", asked, err)
	}
	if err := AskAll(t.Context(), members, "a", ask, failed); err != nil || asked != "a" {
		t.Errorf("this node: asked %q, %v", asked, err)
	}
	var said error
	err := AskAll(t.Context(), members, "", func(ctx context.Context, _ *perigee.Peer) error {
		<-ctx.Done()
		return ctx.Err()
	}, func(_ *perigee.Peer, err error) { said = err })
	if err != nil || said == nil || !strings.Contains(said.Error(), "no response within") {
		t.Errorf("a node that is silent: %v, %v", said, err)
	}
}

func TestMembersOnlyRejectsNonMembers(t *testing.T) {
	w := httptest.NewRecorder()
	MembersOnly(func(http.ResponseWriter, *http.Request) { t.Error("it is served") }).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/usage", nil))
	if w.Code != http.StatusForbidden {
		t.Errorf("%d", w.Code)
	}
}
