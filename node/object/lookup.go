package object

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// A lookup normally has no messages of its own. The calls go to the first of these cells, which runs or redirects them:
//
//  1. the successor that a redirect has named
//  2. the cell in the cache
//  3. the cell in which a new object should start, once; the calls offer it the object (see newobject.go)
//  4. the directory, which always knows; it sends the calls to a new object back once (see claim.go)

const (
	// lookupPatience is how long a call waits for a move to end, or for a cell to appear. Either may include a failover.
	lookupPatience = 15 * time.Second
	// promptRedirects are followed at once. More of them mean that the object is between two cells.
	promptRedirects = 3
	lookupPause     = 20 * time.Millisecond
	maxLookupPause  = 200 * time.Millisecond
)

// lookup is a route's progress since the object last answered.
type lookup struct {
	successor    uint16
	hasSuccessor bool
	redirects    int
	offer        *objectdb.Placement // the calls carry it to the present link; may be nil
	claimant     *uint16             // they carry this too; may be nil
	offered      bool
	locating     bool // locateExisting has been started
	hintPending  bool // the calls go to the directory, although their hint names another place
	cached       bool // the cache has the cell of the present link
}

// pendingError is a reason to repeat a lookup soon.
type pendingError struct{ error }

// lookUpLocked gives a route a link, lets it sleep, or fails its calls.
func (rt *route) lookUpLocked() {
	r := rt.router
	if rt.lookup.offer == nil || rt.lookup.hasSuccessor { // only the step from an offer to the directory keeps it
		rt.lookup.claimant = nil
	}
	rt.lookup.offer, rt.lookup.cached = nil, false
	cell, err := rt.nextCellLocked(r.service.cfg.View())
	if err == nil {
		rt.link, r.lastCell = r.linkLocked(cell), cell
	} else if _, pending := errors.AsType[pendingError](err); pending {
		rt.expireLocked(err)
		rt.sleepLocked(lookupPause)
	} else {
		rt.failLocked(math.MaxUint64, err)
	}
}

func (rt *route) nextCellLocked(v *perigee.View) (uint16, error) {
	r, id, state := rt.router, rt.object.id, &rt.lookup
	if state.hasSuccessor && r.mayHold(v, state.successor, id) {
		state.hasSuccessor = false
		return state.successor, nil
	}
	if cell, ok := r.locations.get(rt.object); ok && r.mayHold(v, cell, id) {
		state.cached, state.claimant = true, nil
		return cell, nil
	}
	head := rt.queue[0].head
	directory, ok := r.directoryCell(v, id)
	switch {
	case !ok:
		return 0, r.requestDirectoryLocked(v, head)
	case !r.mayHold(v, directory, id):
		return 0, r.requestOriginLocked(v, objectid.ID(id))
	case state.offered || r.linkLocked(directory).isDownLocked(): // no cell could accept an offer
		return directory, nil
	}
	cell, offer, err := r.firstCellLocked(v, head, directory)
	state.offer, state.offered = offer, err == nil
	state.hintPending = head.hint != "" && offer == nil
	if offer != nil && cell != directory {
		state.claimant = r.claimantLocked(cell, directory)
	}
	if err != nil && !state.locating {
		state.locating = true
		go rt.locateExisting()
	}
	return cell, err
}

// directoryCell returns the cell that knows where an object is, or false if its jurisdiction has no directory yet.
func (r *router) directoryCell(v *perigee.View, id objectdb.ID) (uint16, bool) {
	cell, j := objectid.ID(id).Cell(), objectid.ID(id).Jurisdiction()
	if cell != 0 || j == objectid.Anywhere {
		return cell, true
	}
	return group.Directory(v, r.function, j)
}

// mayHold reports whether a cell exists and is in an object's jurisdiction. No other cell may learn its ID or name.
func (r *router) mayHold(v *perigee.View, cell uint16, id objectdb.ID) bool {
	j := objectid.ID(id).Jurisdiction()
	if cell != 0 {
		_, exists := group.FindCell(v, r.key(cell))
		return exists && r.key(cell).Jurisdiction() == j
	}
	if j == objectid.Anywhere {
		return true
	}
	directory, ok := group.Directory(v, r.function, j)
	return ok && directory == 0
}

// redirectLocked notes that the route's cell does not own the object.
func (rt *route) redirectLocked(f mailbox.Frame) {
	rt.redirected = true
	rt.lookup.successor, rt.lookup.hasSuccessor = successorIn(f)
	rt.router.locations.remove(rt.object)
}

var errStillMoving = errors.New("it is moving between two cells, and one of them makes no progress: see `perigee status`")

// paceLookupLocked keeps redirected calls from circling quickly or for ever.
func (rt *route) paceLookupLocked() {
	rt.lookup.redirects++
	if excess := rt.lookup.redirects - promptRedirects; excess > 0 {
		rt.expireLocked(errStillMoving)
		rt.sleepLocked(min(time.Duration(excess)*lookupPause, maxLookupPause))
	}
}

// expireLocked fails the calls that have waited for lookupPatience.
func (rt *route) expireLocked(cause error) {
	var upTo uint64
	now, closed := time.Now(), rt.router.service.ctx.Err() != nil
	for _, c := range rt.queue {
		c.lostSince = cmp.Or(c.lostSince, now)
		if closed || now.Sub(c.lostSince) > lookupPatience {
			upTo = c.order
		}
	}
	if upTo > 0 {
		rt.failLocked(upTo, cause)
	}
}

// foundLocked notes that the route's cell has answered a call.
func (rt *route) foundLocked() {
	if rt.redirected { // a large answer can arrive after the redirect of a later call
		return
	}

	// No move takes an empty object to its hint, so a later call must offer it again.
	mustOfferAgain := rt.lookup.hintPending && rt.lookup.redirects == 0
	if !rt.lookup.cached && !mustOfferAgain {
		rt.router.locations.put(rt.object, rt.link.key.Cell)
	}
	rt.lookup = lookup{cached: true}
}
