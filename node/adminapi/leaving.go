package adminapi

import (
	"context"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/peercall"
)

// serveLeaving lists the running nodes that have not confirmed that a function's hard rules hold there.
func (api *Deploys) serveLeaving(r *http.Request) (any, error) {
	ids, fn := []perigee.NodeID{}, api.View().Desired.Functions[r.PathValue("name")]
	if fn == nil {
		return ids, nil
	}
	members := slices.DeleteFunc(slices.Clone(api.Gossip.Members()), func(m gossip.Member) bool {
		return peercall.Askable(m.Peer) != nil || !feature.Supports(m.Peer, feature.Base)
	})
	for a := range obeyedMethod.CallAll(r.Context(), api.caller(), members, fn.Name, api.localObeyed) {
		if a.Err != nil || a.Reply != fn.Head {
			ids = append(ids, a.From.ID)
		}
	}
	slices.Sort(ids)
	return ids, nil
}

var obeyedMethod = peercall.Method[string, perigee.Digest]{Route: "GET /obeyed/{function}", Param: "function"}

// localObeyed returns the record whose hard rules hold on this node. It is zero if the node is still leaving.
func (api *Deploys) localObeyed(_ context.Context, _ perigee.NodeClaims, function string) (head perigee.Digest, _ error) {
	v := api.View()
	if fn := v.Desired.Functions[function]; fn != nil && !api.Replicator.IsLeaving(v, function) {
		head = fn.Head
	}
	return head, nil
}
