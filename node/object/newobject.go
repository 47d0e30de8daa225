package object

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// A caller cannot tell whether an object is new. It offers any object that it has not cached to the cell in which a new one
// should start. That cell claims it from the directory, and one round trip yields either the object or its location.

const (
	// newCellWait is how long after the first request for a cell new objects wait for it, and for its node to load the
	// function. They then start in their directory.
	// Creating a cell takes about ten round trips if its voters are near the primary, which may be across the world.
	newCellWait = 5 * time.Second

	newCellTimeout = time.Minute
	// These pauses follow a failure to create a cell. Calls fail while their jurisdiction has no directory.
	newCellRetry      = 30 * time.Second
	newDirectoryRetry = time.Second
)

// cellSite identifies a cell that may not exist yet, by its anchor and jurisdiction or else by its number.
type cellSite struct {
	anchor       perigee.NodeID
	jurisdiction objectid.Jurisdiction
	number       uint16
}

// cellRequest records this node's attempts to create a cell.
type cellRequest struct {
	began   time.Time // when the first attempt began
	running bool
	ended   time.Time // when the latest attempt ended
	err     error     // the result of that attempt
}

// isRecent reports whether new objects still wait for the cell.
func (c *cellRequest) isRecent() bool { return time.Since(c.began) < newCellWait }

var errCellPending = pendingError{errors.New("its cell is still being created: see `perigee status`")}

// firstCellLocked returns the cell in which an object should start if it is new, and the offer for that cell, if it needs one.
func (r *router) firstCellLocked(v *perigee.View, head *callHead, directory uint16) (uint16, *objectdb.Placement, error) {
	choice, ok := r.service.locality.Choose(r.ref(head.object()), head.origin, head.hint)
	if !ok {
		return directory, nil, nil
	}
	site := cellSite{anchor: choice.Anchor, jurisdiction: objectid.ID(head.id).Jurisdiction()}

	// A cell makes a node load the function, so that it gets its share of later objects.
	if unloaded := (cellSite{anchor: choice.Unloaded, jurisdiction: site.jurisdiction}); choice.Unloaded != "" {
		if _, exists := r.cellAt(v, unloaded, directory); !exists {
			r.requestCellLocked(v, unloaded, newCellRetry)
		}
	}

	cell, exists := r.cellAt(v, site, directory)
	if !exists {
		if request := r.requestCellLocked(v, site, newCellRetry); request.running && request.isRecent() {
			return 0, nil, errCellPending
		}
		return directory, nil, nil
	}

	if choice.MayStartInDirectory && cell != directory {
		// A node that has compiled the engine before loads the function soon after it has got its cell. That is worth the
		// rest of the wait, because a move closes the object's sockets.
		if request := r.newCells[site]; request != nil && request.isRecent() {
			return 0, nil, errCellPending
		}
		return directory, nil, nil
	}

	needsOffer := cell != directory || (choice.Fixed && len(v.Observed.Nodes) != 1)
	if !needsOffer {
		return directory, nil, nil
	}
	return cell, &objectdb.Placement{Reason: choice.Reason, Fixed: choice.Fixed}, nil
}

// locateExisting ends a route's wait for a new cell if its object is not new.
func (rt *route) locateExisting() {
	r := rt.router
	ctx, cancel := context.WithTimeout(r.service.ctx, newCellWait)
	defer cancel()
	if !r.beginSearch(ctx) {
		return
	}
	defer r.endSearch()
	at, err := r.service.cfg.Store.Locate(ctx, r.ref(rt.object))
	if err != nil || at.Ownership == (objectdb.Ownership{}) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.locations.put(rt.object, at.Cell)
}

// cellAt returns the cell for an object at a site. A node may have several, and then the directory is the cheapest.
func (r *router) cellAt(v *perigee.View, site cellSite, directory uint16) (uint16, bool) {
	if c, ok := group.FindCell(v, r.key(directory)); ok && c.Anchor == site.anchor {
		return directory, true
	}
	key, ok := group.CellAt(v, r.function, site.anchor, site.jurisdiction)
	return key.Cell, ok
}

// requestDirectoryLocked sees to the first cell of an object's jurisdiction, and returns why calls must wait or fail.
func (r *router) requestDirectoryLocked(v *perigee.View, head *callHead) error {
	anchor, ok := r.service.locality.ChooseDirectory(r.ref(head.object()), head.origin, head.hint)
	j := objectid.ID(head.id).Jurisdiction()
	site := cellSite{anchor: anchor, jurisdiction: j}
	if !r.placesObjects(v) {
		site.number, ok = group.DormantDirectory(v, r.function, j)
	}
	if !ok {
		return group.Errorf(http.StatusForbidden, "the jurisdiction %q needs a running node in the regions %s that the placement of %s allows: add or start one", j, j.Group(), r.function)
	}
	request := r.requestCellLocked(v, site, newDirectoryRetry)
	if !request.running && request.err != nil {
		return fmt.Errorf("create the first cell of the jurisdiction %q: %w", j, request.err)
	}
	return errCellPending
}

// requestOriginLocked is like requestDirectoryLocked for a unique ID whose cell the View lacks. The View is behind, the cell has
// retired, or the program has kept the ID from another environment.
func (r *router) requestOriginLocked(v *perigee.View, id objectid.ID) error {
	if r.key(id.Cell()).Jurisdiction() != id.Jurisdiction() {
		return group.Errorf(http.StatusBadRequest, "its ID names a cell outside its jurisdiction")
	}
	if !r.placesObjects(v) && !r.key(id.Cell()).IsDormant(v) {
		return pendingError{fmt.Errorf("its ID names the cell %d, which %s does not have: set object_placement = %q", id.Cell(), r.function, perigee.ObjectsNearUsers)}
	}
	request := r.requestCellLocked(v, cellSite{number: id.Cell()}, newDirectoryRetry)
	if !request.running && request.err != nil {
		return request.err
	}
	return errCellPending
}

func (r *router) placesObjects(v *perigee.View) bool {
	fn := v.Desired.Functions[r.function]
	return fn != nil && fn.Live.Manifest.PlacesObjects()
}

// requestCellLocked creates a cell in the background, unless an attempt is running or has ended within the pause.
func (r *router) requestCellLocked(v *perigee.View, site cellSite, pause time.Duration) *cellRequest {
	request := r.newCells[site]
	if request == nil {
		request = &cellRequest{}
		r.newCells[site] = request
	}
	if request.running || time.Since(request.ended) < pause {
		return request
	}
	if site.number == 0 {
		request.err = group.CheckNewCell(v, r.function, site.anchor, site.jurisdiction)
		if request.err != nil {
			return request
		}
	}
	if request.ended.IsZero() {
		request.began = time.Now()
	}
	request.running = true
	go r.createCell(site, request)
	return request
}

func (r *router) createCell(site cellSite, request *cellRequest) {
	s := r.service
	ctx, cancel := context.WithTimeout(s.ctx, newCellTimeout)
	defer cancel()
	var err error
	if site.number != 0 {
		err = s.cfg.Groups.Cells().EnsureDirectory(ctx, r.key(site.number))
	} else {
		_, err = s.cfg.Groups.Cells().EnsureCell(ctx, r.function, site.anchor, site.jurisdiction)
	}
	if err != nil && site.number == 0 && s.ctx.Err() == nil { // calls may go on without the cell, and then report nothing
		s.cfg.Logger.Warn("cannot create a cell for Durable Objects", "function", r.function, "anchor", site.anchor, "err", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	request.running, request.ended, request.err = false, time.Now(), err
}

// cellForUniqueID returns the directory for an ID that is being created: the cell in which its object should start, or 0 if that
// does not exist. The first call then creates it for later IDs, if it would have a nearby voter.
func (r *router) cellForUniqueID(v *perigee.View, head *callHead) uint16 {
	directory, ok := r.directoryCell(v, head.id)
	if !ok || !group.HasCells(v, r.function) {
		return 0
	}
	choice, ok := r.service.locality.ChooseBirthplace(r.ref(head.object()), head.origin)
	if !ok || choice.MayStartInDirectory {
		return 0
	}
	site := cellSite{anchor: choice.Anchor, jurisdiction: objectid.ID(head.id).Jurisdiction()}
	if cell, ok := r.cellAt(v, site, directory); ok && cell != directory {
		return cell
	}
	return 0
}
