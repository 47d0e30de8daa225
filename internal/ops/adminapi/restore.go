package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/ops/restore"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/state"
)

// restoreUploadTimeout limits the upload of one function's state. A stalled upload fails much sooner.
const restoreUploadTimeout = 24 * time.Hour

// initRestore lets the first node of a restored cluster send backup data to the others.
func (n *Node) initRestore(peers *http.ServeMux) {
	peers.Handle("PUT /v1/restore/{function}/{item}", n.trackPendingWrite(control.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		if peer, _ := control.PeerOf(r); !peer.HasRole(perigee.RoleSigner) {
			writeJSONError(w, http.StatusForbidden, errors.New("only a signer node may send data from a backup"))
			return
		}
		n.receiveRestore(w, r)
	})))
	n.backupLoader = &restore.Loader{
		Dir: n.cfg.Dir, Logger: n.log, Needs: func() []admin.RestoreNeed { return n.pendingRestores(n.View()) },
		Dial: func(_ context.Context, id perigee.NodeID) (*admin.Client, func(), error) {
			if id == n.ID() {
				return n.Client(), func() {}, nil
			}
			return admin.NewClient(n.meshLink.Bulk(id), string(id)), func() {}, nil
		},
	}
}

func (n *Node) runRestore(ctx context.Context) error {
	n.backupLoader.Run(ctx)
	<-ctx.Done()
	return nil
}

// pendingRestores lists the functions for which the cluster would accept data from a backup.
func (n *Node) pendingRestores(v *perigee.View) []admin.RestoreNeed {
	return n.pendingRestoresWith(&stateSurvey{view: v})
}

// pendingRestoresWith also uses the nodes' reports, which can reveal a surviving replica or a damaged only copy.
func (n *Node) pendingRestoresWith(survey *stateSurvey) []admin.RestoreNeed {
	v := survey.view
	needs, plans := []admin.RestoreNeed{}, n.plans.At(v)
	for _, fn := range v.Desired.ByName() {
		need := admin.RestoreNeed{Function: fn.Name}
		need.Lost, need.Node = survey.lost(fn.Name)
		fixedNode := need.Node != ""
		need.State = need.Lost || len(v.Desired.Homes[fn.Name]) == 0
		for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
			if n.bundleAvailable(v, rev) {
				continue
			}
			if need.Bundles = append(need.Bundles, rev.Bundle); rev == fn.Live {
				need.Pending = []string{"code"}
			}
			if !rev.Manifest.Engine.IsZero() {
				need.Engines = append(need.Engines, rev.Manifest.Engine)
			}
		}
		if need.Lost && fn.Live.Manifest.KeepsState() || state.AwaitsRestore(v, fn.Name) {
			need.Pending = append(need.Pending, "state")
		}
		if !need.State && len(need.Bundles) == 0 {
			continue
		}
		for _, id := range plans.Plan(fn).Holders { // other nodes would delete the bundles of rollback targets
			if p := v.Observed.Nodes[id]; p != nil && p.Routable() && !fixedNode && (need.Node == "" || id == n.ID()) {
				need.Node = id
			}
		}
		needs = append(needs, need)
	}
	return needs
}

// bundleAvailable reports whether a running node can supply a revision's bundle.
func (n *Node) bundleAvailable(v *perigee.View, rev *perigee.Revision) bool {
	for _, p := range v.Observed.Nodes {
		if p.Revisions[rev.ID] >= perigee.Held && control.Askable(p) == nil {
			return true
		}
	}
	return n.bundleStore.Has(rev.Bundle) && state.Allows(v, rev.Manifest.Name, n.Claims()) == nil // a stored bundle may belong to another function, so check the placement too
}

// bundleAwaitsRestore reports whether a revision's bundle may still have to come from a backup, which can take days.
func (n *Node) bundleAwaitsRestore(v *perigee.View, rev *perigee.Revision) bool {
	return n.membership.Epoch > 1 && !n.bundleAvailable(v, rev)
}

func (n *Node) servePendingRestores(r *http.Request) (any, error) {
	return n.pendingRestoresWith(n.surveyState(r.Context(), "")), nil
}

// receiveRestore stores a function's state or one of its bundles. It checks residency before it reads the body.
func (n *Node) receiveRestore(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("function")
	var fn *perigee.Function
	if !control.Await(r.Context(), n.gossip, deploy.AuthorWait, func() bool { // this node may have just joined
		fn = n.View().Desired.Functions[name]
		return fn != nil
	}) {
		writeJSONError(w, http.StatusNotFound, fmt.Errorf("function %q not found on %s", name, n.ID()))
		return
	}
	if err := state.Allows(n.View(), name, n.Claims()); err != nil {
		writeJSONError(w, http.StatusForbidden, err)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the default for mesh streams is too short
	if err := n.restoreItem(w, r, fn); err != nil {
		writeJSONError(w, httpStatusForError(err), err)
		return
	}
	control.WriteJSON(w, http.StatusOK, struct{}{})
}

func (n *Node) restoreItem(w http.ResponseWriter, r *http.Request, fn *perigee.Function) error {
	body := control.PacedReader(w, r, time.Now().Add(restoreUploadTimeout))
	if r.PathValue("item") == "state" {
		if err := n.checkNoCopySurvives(r.Context(), fn.Name); err != nil {
			return err
		}
		return n.state.Restore(r.Context(), fn.Name, func() ([]byte, error) { return restore.ReadDumpPart(body) })
	}
	d, err := perigee.ParseDigest(r.PathValue("item"))
	if err != nil {
		return err
	}
	size, err := strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	if err != nil {
		return fmt.Errorf("invalid size: %w", err)
	}
	uses := func(rev *perigee.Revision) bool { return rev.Bundle == d || rev.Manifest.Engine == d }
	if !uses(fn.Live) && !slices.ContainsFunc(fn.Kept, uses) {
		return fmt.Errorf("no current revision of %s uses bundle %s", fn.Name, d.Short())
	}
	return n.replicator.TakeEngine(r.Context(), d, size, body) // bundles and engines share one store
}

// checkNoCopySurvives protects a third replica. The records name only two, so state can seem lost while a node still has it.
func (n *Node) checkNoCopySurvives(ctx context.Context, function string) error {
	if !state.Lost(n.View(), function) && !n.state.LostHere(function) {
		return nil // Service.Restore decides
	}
	survey := n.surveyState(ctx, function)
	if id := survey.intactCopy(function); id != "" {
		return fmt.Errorf("the state of %s was not replaced, because %s still has a copy: continue from it with `perigee state promote %[1]s`", function, id)
	}
	for id := range survey.silent {
		if survey.isSlow(id) {
			return fmt.Errorf("the state of %s was not replaced, because %s did not respond and may have a copy: try again", function, id)
		}
	}
	return nil
}
