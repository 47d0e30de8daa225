package adminapi

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
)

// serveStateExport streams one node's copy of a store. Clients that know no cells name the primary's copy of a namespace when
// they want all its objects, so that selects all cells too.
func (api *State) serveStateExport(w http.ResponseWriter, r *http.Request) {
	function, node, id := r.PathValue("function"), perigee.NodeID(r.PathValue("node")), r.PathValue("id")
	cell := r.URL.Query().Get("cell")
	namespace, isNamespace := strings.CutPrefix(id, perigee.KindObjects+":")
	inService := !strings.Contains(id, "@")
	if isNamespace && (node == "-" || (cell == "" && inService && group.HasCells(api.View(), function))) {
		api.exportObjects(w, r, function, namespace)
		return
	}
	if cell != "" && cell != "0" {
		function += "@" + cell
	}
	if err := group.KeyNamed(function).Allows(api.View(), api.Claims()); err != nil && node != api.ID() {
		WriteError(w, http.StatusForbidden, err)
		return
	}
	if group.KeyNamed(function).IsGone(api.View()) && node != api.ID() { // the rules of its set-aside copies are unknown
		WriteError(w, http.StatusForbidden, fmt.Errorf("there is no function %s: to reach its remaining state, send the request through %s", function, node))
		return
	}

	out := peercall.PacedWriter(w)
	var err error
	if node == api.ID() {
		err = api.State.Export(function, id, out)
	} else {
		var resp *http.Response
		if resp, err = peercall.Get(r.Context(), api.Control(node), "/state/export/"+url.PathEscape(function)+"/"+url.PathEscape(id)); err == nil {
			defer resp.Body.Close()
			_, err = io.Copy(out, resp.Body)
		}
	}
	if err != nil { // the client must not mistake a partial export for a complete one
		api.Log.Warn("failed to export a bucket", "function", function, "peer", node, "err", err)
		panic(http.ErrAbortHandler)
	}
}

func (api *State) exportObjects(w http.ResponseWriter, r *http.Request, function, namespace string) {
	if err := perigee.CheckLabel(function); err != nil {
		WriteError(w, http.StatusBadRequest, err)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // a cell may be failing over
	archive, err := api.State.ExportObjects(r.Context(), function, namespace, r.URL.Query()["jurisdiction"])
	if err != nil {
		WriteError(w, httpStatusForError(err), err)
		return
	}
	defer archive.Close()
	if _, err := io.Copy(peercall.PacedWriter(w), archive); err != nil {
		api.Log.Warn("failed to export objects", "function", function, "err", err)
		panic(http.ErrAbortHandler)
	}
}
