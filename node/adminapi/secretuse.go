package adminapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

// serveLateReplicas lists the replicas that have not confirmed that they use changed secrets. It includes unreachable ones,
// which may still serve their clients with the earlier values.
func (api *Deploys) serveLateReplicas(r *http.Request) (any, error) {
	owner, query := r.PathValue("function"), r.URL.Query()
	if _, err := strconv.ParseUint(query.Get("since"), 10, 64); err != nil {
		return nil, fmt.Errorf("invalid since: %w", err)
	}

	// The last status of an unreachable node shows whether it matters. Running nodes answer for themselves, because one
	// that has failed to load a revision does not advertise it.
	users := api.View().Desired.SecretUsers(owner)
	holdsUser := func(p *perigee.Peer) bool {
		isHeld := func(id perigee.RevisionID) bool { return p.Revisions[id] > perigee.Absent }
		return slices.ContainsFunc(users, func(fn *perigee.Function) bool { return slices.ContainsFunc(fn.History, isHeld) })
	}
	members := slices.DeleteFunc(slices.Clone(api.Gossip.Members()), func(m gossip.Member) bool {
		return m.State == perigee.NodeLeft || (m.State != perigee.NodeAlive && !holdsUser(m.Peer))
	})

	query.Set("function", owner)
	late := []admin.LateReplica{}
	for a := range secretUseMethod.CallAll(r.Context(), api.caller(), members, query, api.secretUseHere) {
		l := a.Reply
		if a.Err != nil && holdsUser(a.From) {
			l = admin.LateReplica{Reason: "it does not respond", Pending: peercall.Askable(a.From) == nil}
		}
		if l.Reason != "" {
			l.Node = a.From.ID
			late = append(late, l)
		}
	}
	slices.SortFunc(late, func(a, b admin.LateReplica) int { return cmp.Compare(a.Node, b.Node) })
	return late, nil
}

var secretUseMethod = peercall.Method[url.Values, admin.LateReplica]{Route: "GET /secret-use/{function}"}

// secretUseHere says why this node is late. The result is zero if it is not.
func (api *Deploys) secretUseHere(_ context.Context, _ perigee.NodeClaims, query url.Values) (l admin.LateReplica, _ error) {
	v, owner := api.View(), query.Get("function")
	since, _ := strconv.ParseUint(query.Get("since"), 10, 64) // serveLateReplicas has checked it
	for _, name := range query["name"] {
		if s := v.Desired.Secrets[owner][name]; s == nil || s.Version < since {
			return admin.LateReplica{Reason: "it has not received the change", Pending: true}, nil
		}
	}

	for _, s := range api.Replicator.StaleSecrets(v, v.Desired.SecretUsers(owner)) {
		function := s.Revision.Manifest.Name
		switch {
		case len(s.Unset) > 0:
			l.Reason = fmt.Sprintf("%s cannot be loaded without a value for %s", function, strings.Join(s.Unset, ", "))
		case s.Refused:
			l.Reason = fmt.Sprintf("%s does not start with it; `perigee logs %[1]s` has the error", function)
		case s.Failed:
			l.Reason = fmt.Sprintf("it failed to load %s and will retry; its log has the error", function)
		default:
			return admin.LateReplica{Reason: "it is still loading " + function, Pending: true}, nil
		}
	}
	return l, nil
}
