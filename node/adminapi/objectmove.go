package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
)

// A move is repeated if the leader of the object's cell changes meanwhile. The attempts are few, because each copies the object
// and closes its sockets.
const (
	maxMoveAttempts = 3
	moveRetryDelay  = time.Second
)

// moveObject fixes an object at the node or region in the parameter to. With auto, it lets the object follow its users again.
func (api *Objects) moveObject(o objectRequest, ref objectdb.Ref) (any, error) {
	ctx, place := o.Context(), strings.ToLower(o.URL.Query().Get("to"))
	auto, err := strconv.ParseBool(cmp.Or(o.URL.Query().Get("auto"), "false"))
	if err != nil || auto == (place != "") {
		return nil, group.Errorf(http.StatusBadRequest, "give either the parameter to, with a node or a region, or auto=true")
	}
	action, placement := admin.ActionObjectMove, objectdb.Placement{Reason: "moved by an operator", Fixed: true}
	if auto {
		action, placement = admin.ActionObjectAuto, objectdb.Placement{Reason: "released by an operator"}
	}
	moveFrom := func(owner objectdb.Owner) (interrupted bool, _ error) {
		_, err := api.describeAtOwner(ctx, owner, ref) // a mistyped name must not create an object
		to := owner.Key
		if err == nil && !auto {
			to, err = api.ensureCellAt(o, place, owner.Key, ref.Jurisdiction())
		}
		if err != nil || (auto && !owner.Fixed) {
			return false, err
		}
		return api.Activity.move(ctx, owner.Key, moveRequest{ref, to.Cell, placement})
	}
	for attempt := 1; ; attempt++ {
		var interrupted bool
		interrupted, err = objectdb.AtOwner(ctx, api.Store, ref, moveFrom)
		if !interrupted || attempt == maxMoveAttempts || !backoff.Sleep(ctx, moveRetryDelay) {
			break
		}
	}
	if _, err := api.recordObjectCommand(o, action, err); err != nil {
		return nil, err
	}
	owner, err := api.Store.FindOwner(ctx, ref)
	id := objectid.ID(ref.ID).String()
	return admin.MovedObject{ID: id, ObjectLocation: api.locationOf(owner, id)}, err
}

// ensureCellAt returns a cell whose anchor is a node, or is in a region. It prefers the current cell, and then an existing one.
func (api *Objects) ensureCellAt(o objectRequest, place string, current group.Key, j objectid.Jurisdiction) (group.Key, error) {
	v := api.View()
	var anchors []perigee.NodeID
	refusal := group.Errorf(http.StatusBadRequest, "no node has the name or the region %.80q: see `perigee node ls`", place)
	if !o.live.PlacesObjects() {
		return current, group.Errorf(http.StatusConflict, "%s keeps its objects at its primary: deploy it with object_placement = %q, or move all of them with `perigee state move`", o.function, perigee.ObjectsNearUsers)
	}
	for _, p := range v.Observed.ByID() {
		if string(p.ID) != place && string(p.Region) != place {
			continue
		}
		switch err := group.CheckNewCell(v, o.function, p.ID, j); {
		case !diagnosis.IsNodeUp(v, p.ID):
			refusal = group.Errorf(http.StatusConflict, "cannot move the object to %s, which is down: start it, or choose another node", p.ID)
		case err != nil:
			refusal = group.Errorf(http.StatusConflict, "cannot move the object to %s: %v", p.ID, err)
		default:
			anchors = append(anchors, p.ID)
		}
	}
	if len(anchors) == 0 {
		return current, refusal
	}
	anchor := anchors[0]
	for _, c := range group.Cells(v, o.function) {
		switch {
		case !slices.Contains(anchors, c.Anchor):
		case c.Key == current:
			return current, nil
		case c.Key.Jurisdiction() == j:
			anchor = c.Anchor
		}
	}
	return api.Activity.groups.Cells().EnsureCell(o.Context(), o.function, anchor, j)
}

// moveRequest asks the leader of an object's cell to move it.
type moveRequest struct {
	Ref       objectdb.Ref
	To        uint16
	Placement objectdb.Placement
}

// moveResult ends the response to a moveRequest, which starts before the outcome is known.
type moveResult struct {
	Error       string
	Elsewhere   bool // the cell no longer owns the object
	Interrupted bool // the cell's leader is changing
}

func (oa *ObjectActivity) move(ctx context.Context, from group.Key, m moveRequest) (interrupted bool, _ error) {
	request, _ := json.Marshal(m) // strings and numbers can be encoded
	var result moveResult
	if err := oa.send(ctx, from, moveObject, url.Values{"move": {string(request)}}, &result); err != nil {
		result.Error = err.Error()
	}
	switch {
	case result.Elsewhere:
		return false, objectdb.CommandError(objectdb.ErrMoved)
	case result.Error != "":
		return result.Interrupted, group.Errorf(http.StatusServiceUnavailable, "the move was not confirmed: %s; `perigee objects show` says where the object is, and repeating the command is harmless", result.Error)
	}
	return false, nil
}

func (oa *ObjectActivity) serveMove(call *group.Call) (*http.Response, error) {
	var m moveRequest
	r := call.Request
	if err := json.Unmarshal([]byte(r.URL.Query().Get("move")), &m); err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "invalid move: %v", err)
	}
	m.Ref.Function = call.Function
	body, w := io.Pipe()
	go func() {
		_, _ = io.WriteString(w, "\n") // sends the head, for which the caller waits only briefly
		var result moveResult
		if err := oa.objects.Move(r.Context(), call.Key(), m.Ref, m.To, m.Placement); err != nil {
			result = moveResult{
				Error:       err.Error(),
				Elsewhere:   objectdb.IsElsewhere(objectdb.CommandError(err)),
				Interrupted: errors.Is(err, replica.ErrNotLeader) && !errors.Is(err, replica.ErrDiskFull),
			}
		}
		w.CloseWithError(json.NewEncoder(w).Encode(result))
	}()
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: -1, Body: body, Request: r}, nil
}
