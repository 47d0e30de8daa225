package edgeproxy

import (
	"context"
	"io"
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// votingLocal answers with the vote that the request has brought.
type votingLocal struct{ replayingLocal }

func (votingLocal) Invoke(ctx context.Context, _ *perigee.Function, _ perigee.RevisionID, w http.ResponseWriter, r *http.Request) (Result, error) {
	ctx, vote := reqctx.TakeGatewayVote(ctx)
	_, inherited := reqctx.TakeGatewayVote(ctx)
	_, err := io.WriteString(w, vote+inherited+r.Header.Get(headerHopVote))
	return Result{Start: StartWarm}, err
}

func TestOnlyTheGatewaySuppliesAVote(t *testing.T) {
	for _, c := range []struct{ name, region, want string }{{"forwarded", "fra", "term"}, {"local", "syd", ""}} {
		w := newWorld("syd-1", "fra-1")
		v := w.view.Load()
		fn, live := *v.Desired.Functions["hello"], *v.Desired.Functions["hello"].Live
		live.Manifest.State = map[string]perigee.Bucket{"carts": {}}
		live.Manifest.Placement.Pin, fn.Live = []string{c.region}, &live
		w.set(v.Observed.Nodes, &fn)
		mesh := newMesh()
		mesh.add("fra-1", newProxy(t, w, "fra-1", votingLocal{}, mesh))
		gateway := newProxy(t, w, "syd-1", votingLocal{}, mesh)
		gateway.cfg.Vote = func(context.Context, string) string { return "term" }
		r := request("GET", "/", nil)
		r.Header.Set(headerHopVote, "from the client")
		out, _ := send(gateway, r)
		if out.Code != http.StatusOK || out.Body.String() != c.want {
			t.Errorf("%s: %d %q, want %q", c.name, out.Code, out.Body, c.want)
		}
	}
}
