package adminapi

import (
	"context"
	"fmt"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
)

// serveStateDiscard deletes a set-aside copy of a function's state.
func (api *State) serveStateDiscard(r *http.Request) (any, error) {
	return struct{}{}, api.actOnAside(r, "discard", api.Groups.Discard)
}

// serveStateReinstate puts a set-aside copy of a function's state back into service.
func (api *State) serveStateReinstate(r *http.Request) (any, error) {
	function := r.PathValue("function")
	before, err := api.statePrimary(function)
	if before == nil {
		return nil, err
	}
	if err := api.actOnAside(r, "reinstate", api.Groups.Reinstate); err != nil {
		return nil, err
	}
	api.awaitNewPrimary(r.Context(), function, before)
	return struct{}{}, nil
}

// actOnAside runs an action on the node that has the copy named in a request.
func (api *State) actOnAside(r *http.Request, action string, local func(ctx context.Context, key group.Key, id string) error) error {
	function, node, id := r.PathValue("function"), perigee.NodeID(r.PathValue("node")), r.PathValue("id")
	switch {
	case node == api.ID():
		return local(forRevision(r), group.KeyNamed(function), id)
	case !diagnosis.IsNodeUp(api.View(), node):
		return fmt.Errorf("%.80s is not a running node: see `perigee node ls`", node)
	}
	query := url.Values{"revision": r.URL.Query()["revision"]}
	return api.relayStateCommand(r.Context(), node, "/state/"+action+"/"+url.PathEscape(function)+"/"+url.PathEscape(id)+"?"+query.Encode())
}

// awaitNewPrimary gives gossip a moment to bring the record that follows before.
func (api *State) awaitNewPrimary(ctx context.Context, function string, before *perigee.Primary) {
	peercall.Await(ctx, api.Gossip, primaryRecordWait, func() bool {
		h, _ := group.KeyNamed(function).Primary(api.View())
		return h != nil && h.Number > before.Number
	})
}
