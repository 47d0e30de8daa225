package adminapi

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/peercall"
)

// serveLeaving lists the running nodes that have not confirmed that a function's hard rules hold there.
func (api *Deploys) serveLeaving(r *http.Request) (any, error) {
	ids, fn := []perigee.NodeID{}, api.View().Desired.Functions[r.PathValue("name")]
	if fn == nil {
		return ids, nil
	}
	var mu sync.Mutex // guards ids
	err := peercall.AskAll(r.Context(), api.Gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		if feature.Supports(p, feature.Base) && api.obeyedOn(ctx, p.ID, fn.Name) != fn.Head {
			mu.Lock()
			defer mu.Unlock()
			ids = append(ids, p.ID)
		}
		return nil
	}, func(*perigee.Peer, error) {})
	slices.Sort(ids)
	return ids, err
}

// obeyedOn returns the record whose hard rules hold on a node. It is zero if the node is still leaving, or does not respond.
func (api *Deploys) obeyedOn(ctx context.Context, id perigee.NodeID, function string) (head perigee.Digest) {
	if id == api.ID() {
		v := api.View()
		if fn := v.Desired.Functions[function]; fn != nil && !api.Replicator.IsLeaving(v, function) {
			head = fn.Head
		}
		return head
	}
	b, err := peercall.Fetch(ctx, api.Control(id), "/obeyed/"+function)
	if err != nil || json.Unmarshal(b, &head) != nil {
		return perigee.Digest{}
	}
	return head
}

func (api *Deploys) serveNodeObeyed(w http.ResponseWriter, r *http.Request) {
	peercall.WriteJSON(w, http.StatusOK, api.obeyedOn(r.Context(), api.ID(), r.PathValue("function")))
}
