package adminapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/monitor"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
)

// restoreUploadTimeout limits the upload of one function's state. A stalled upload fails much sooner.
const restoreUploadTimeout = 24 * time.Hour

// Restores receives code and state from a backup.
type Restores struct {
	*Member

	Groups     *group.Service
	State      *kv.Service
	Replicator *worker.Replicator
	Needs      *monitor.Restores
	Reports    *monitor.States
	Changes    *history.Recorder
}

// handlePeers lets the first node of a restored cluster send backup data to the others.
func (api *Restores) handlePeers(peers *http.ServeMux) {
	peers.Handle("PUT /v1/restore/{function}/{item}", api.TrackWrite(peercall.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		if peer, _ := peercall.PeerOf(r); !peer.HasRole(perigee.RoleSigner) {
			WriteError(w, http.StatusForbidden, errors.New("only a signer node may send data from a backup"))
			return
		}
		api.receiveRestore(w, r)
	})))
}

func (api *Restores) servePendingRestores(r *http.Request) (any, error) {
	return api.Needs.PendingWith(api.Reports.Survey(r.Context(), "")), nil
}

// receiveRestore stores a function's state or one of its bundles. It checks residency before it reads the body.
func (api *Restores) receiveRestore(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("function")
	var fn *perigee.Function
	if !peercall.Await(r.Context(), api.Gossip, deploy.AuthorWait, func() bool { // this node may have just joined
		fn = api.View().Desired.Functions[group.KeyNamed(name).Function]
		return fn != nil
	}) {
		WriteError(w, http.StatusNotFound, fmt.Errorf("function %q not found on %s", name, api.ID()))
		return
	}
	if err := group.KeyNamed(name).Allows(api.View(), api.Claims()); err != nil {
		WriteError(w, http.StatusForbidden, err)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the default for mesh streams is too short
	writeResult(w, struct{}{}, api.restoreItem(w, r, fn))
}

func (api *Restores) restoreItem(w http.ResponseWriter, r *http.Request, fn *perigee.Function) error {
	body := peercall.PacedReader(w, r, time.Now().Add(restoreUploadTimeout))
	if r.PathValue("item") == "state" {
		name := r.PathValue("function") // it may be that of a cell
		if err := api.checkNoCopySurvives(r.Context(), name); err != nil {
			return err
		}
		next, release, err := api.dumpIn(r, body)
		if err != nil {
			return err
		}
		defer release()
		return api.State.Restore(api.withHoldOfFunction(r.Context(), name), name, next)
	}
	d, err := perigee.ParseDigest(r.PathValue("item"))
	if err != nil {
		return err
	}
	size, err := strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	if err != nil {
		return fmt.Errorf("invalid size: %w", err)
	}
	for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
		for _, l := range rev.Manifest.Layers() {
			if l.Digest == d {
				return api.Replicator.RestoreLayer(r.Context(), rev, l, body)
			}
		}
	}
	uses := func(rev *perigee.Revision) bool { return rev.Bundle == d || rev.Manifest.Engine == d }
	if !uses(fn.Live) && !slices.ContainsFunc(fn.Kept, uses) {
		return fmt.Errorf("no current revision of %s uses bundle %s", fn.Name, d.Short())
	}
	return api.Replicator.TakeEngine(r.Context(), d, size, body) // bundles and engines share one store
}

// dumpIn claims the disk space for the dump in a request's body, and returns the function that reads its next part.
func (api *Restores) dumpIn(r *http.Request, body io.Reader) (next func() ([]byte, error), release func(), err error) {
	claim, err := api.Groups.ClaimRoomFor(r)
	if errors.As(err, new(group.NoRoom)) {
		err = fmt.Errorf("the state of %s was not restored, because %w: free space there", r.PathValue("function"), err)
	}
	if err != nil {
		return nil, nil, err
	}

	body = claim.Reader(body)
	return func() ([]byte, error) { return restore.ReadDumpPart(body) }, claim.Release, nil
}

// checkNoCopySurvives protects a third replica. The records name only two, so state can seem lost while a node still has it.
func (api *Restores) checkNoCopySurvives(ctx context.Context, function string) error {
	if !group.KeyNamed(function).Lost(api.View()) && !api.Groups.LostHere(group.KeyNamed(function)) {
		return nil // Service.Restore decides
	}
	survey := api.Reports.Survey(ctx, function)
	if id := survey.IntactCopy(function); id != "" {
		return fmt.Errorf("the state of %s was not replaced, because %s still has a copy: continue from it with `perigee state promote %[1]s`", function, id)
	}
	for id := range survey.Silent {
		if survey.IsSlow(id) {
			return fmt.Errorf("the state of %s was not replaced, because %s did not respond and may have a copy: try again", function, id)
		}
	}
	return nil
}

// withHoldOfFunction makes a cell that is loaded during an unfinished restore wait for the same revision as cell 0.
func (api *Restores) withHoldOfFunction(ctx context.Context, name string) context.Context {
	key := group.KeyNamed(name)
	if key.Cell == 0 {
		return ctx
	}
	_, r := api.Reports.Survey(ctx, key.Function).UnfinishedRestore(key.Function)
	return group.WithRevision(ctx, r.Restore.Revision)
}
