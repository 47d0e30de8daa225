package adminapi

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
)

// serveStateReplace replaces a function's state with a dump from a backup.
func (api *Restores) serveStateReplace(w http.ResponseWriter, r *http.Request) {
	function := r.PathValue("function")
	respondEventually(w, func() (any, error) {
		key, err := group.ParseKey(function)
		if err != nil {
			return nil, err
		}
		next, release, err := api.dumpIn(r, peercall.PacedReader(w, r, time.Now().Add(restoreUploadTimeout)))
		if err != nil {
			return nil, err
		}
		defer release()

		aside, err := api.State.Replace(forRevision(r), function, next)
		if err != nil {
			return nil, err
		}
		if key.Cell == 0 { // the other cells are part of the same restore
			api.Changes.RecordStateCommand(access.CallerKey(r), admin.Change{Action: admin.ActionStateRestore, Function: function})
		}
		return admin.ReplacedState{Node: api.ID(), Copy: aside}, nil
	})
}

// serveStateCopy copies a function's data to the preview whose manifest is in the body. The key needs both in its scope.
func (api *Restores) serveStateCopy(w http.ResponseWriter, r *http.Request) {
	source := r.PathValue("function")
	respondEventually(w, func() (any, error) {
		m, err := readManifest(r)
		if err != nil {
			return nil, err
		}
		if err := deploy.CheckManifest(m, api.View().Desired.Regions); err != nil {
			return nil, err
		}
		if err := api.Access.ForRequest(r)(m.Name); err != nil {
			return nil, err
		}
		if p, known := api.Gossip.Person(access.CallerKey(r)); known && !p.Scope.AllowsPlacement(&m.Placement) {
			return nil, fmt.Errorf("this key may place functions only within %q: narrow the preview's placement", p.Scope.Placements)
		}
		copied, err := api.State.CopyToPreview(r.Context(), source, m)
		if err != nil {
			return nil, err
		}
		api.Changes.RecordStateCommand(access.CallerKey(r), admin.Change{Action: admin.ActionStateCopy, Function: source, Target: m.Name})
		return copied, nil
	})
}

// respondEventually writes the result of work that may outlast the default deadline of a mesh stream.
func respondEventually(w http.ResponseWriter, work func() (any, error)) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{})
	result, err := work()
	writeResult(w, result, err)
}

// forRevision returns the context that reserves restored data for the revision that a request names, if any.
func forRevision(r *http.Request) context.Context {
	return group.WithRevision(r.Context(), perigee.RevisionID(r.URL.Query().Get("revision")))
}
