package group

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// A deploy chooses its group before it records the function, so that group looks unused for a while. The deploy therefore
// reserves it in the primary's memory. If the group closes all the same, it had no data, and one node founds a substitute.

const (
	// reservationTime exceeds the longest deploy, including its release command.
	reservationTime = 2 * time.Hour
	// substituteDelay lets the Primary record of a deploy's own group arrive.
	substituteDelay = 5 * time.Second
)

// reservations keeps the groups that deploys are about to use apart from those that are closing.
type reservations struct {
	mu      sync.Mutex           // guards the fields below
	until   map[string]time.Time // by function
	closing map[string]bool
}

// add reserves a function's group, and reports false if that may be too late.
func (r *reservations) add(function string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.until[function] = time.Now().Add(reservationTime)
	return !r.closing[function]
}

func (r *reservations) has(function string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.until[function].IsZero()
}

// expire ends the reservations of deploys that have succeeded, or can no longer succeed.
func (r *reservations) expire(v *perigee.View, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.until, func(function string, until time.Time) bool {
		return v.Desired.Functions[function] != nil || now.After(until)
	})
}

// beginClosing reports false if the group is reserved.
func (r *reservations) beginClosing(function string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.until[function].IsZero() {
		return false
	}

	r.closing[function] = true
	return true
}

func (r *reservations) endClosing(function string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.closing, function)
}

// KeepForDeploy prevents the deletion of the group that a removed function has left. If that has begun, it waits until the
// function has no primary.
func (s *Service) KeepForDeploy(ctx context.Context, function string) {
	if v := s.cfg.View(); v.Desired.Functions[function] != nil || LatestPrimary(v, function) == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, failoverWait)
	defer cancel()

	// A deploy need not fail with this request, because a substitute takes the place of a deleted group.
	_, _ = s.Fetch(ctx, function, "/state/keep/"+function, nil, func() ([]byte, error) { return nil, s.keepAsPrimary(function) })
}

func (s *Service) serveKeep(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	return Respond(r, http.StatusNoContent, http.Header{}, nil), s.keepAsPrimary(r.PathValue("function"))
}

func (s *Service) keepAsPrimary(function string) error {
	g := s.ReplicaOf(s.cfg.View(), function)
	if g == nil || !g.Reads() {
		return RetryLater("%s is not the primary of the state of %s", s.cfg.Self.ID, function)
	}

	// A replica answers a command before it updates its Status, so only the database is current.
	inTime := s.reservations.add(function)
	return g.View(func(tx *store.Tx) error {
		if !inTime || tx.Settings().ClosedAt != 0 {
			return RetryLater("the empty state of %s is being deleted", function)
		}
		return nil
	})
}

// firstGeneration returns the lowest generation for a group that a deploy or an operator creates. It skips that of a
// substitute, which must lose against such a group.
func firstGeneration(v *perigee.View, key Key) uint64 {
	generation := generationAboveCells(v, key)
	if key.Cell == 0 && lastDeletedGroup(v, key.Function) != 0 {
		generation++
	}
	return generation
}

// foundSubstitutes gives a group to each function that was deployed while its previous one closed.
func (r *reconciler) foundSubstitutes(v *perigee.View, now time.Time) {
	waiting := map[string]time.Time{}
	for function, fn := range v.Desired.Functions {
		lacksGroup := lastDeletedGroup(v, function) != 0 && LatestPrimary(v, function) == nil && fn.Live.Manifest.KeepsState()
		if !lacksGroup || substituteFounder(v, function) != r.cfg.Self.ID {
			continue
		}

		waiting[function] = cmp.Or(r.groupMissingSince[function], now)
		if now.Sub(waiting[function]) < substituteDelay {
			continue
		}
		r.jobs.start("substitute", function, func(ctx context.Context) {
			if err := r.found(ctx, function, generationAboveCells); err != nil && ctx.Err() == nil {
				r.log.Warn("cannot create the state of a function; retrying", "function", function, "err", err)
			}
		})
	}
	r.groupMissingSince = waiting
}

// substituteFounder prefers the last primary. It returns "" if no allowed node is available.
func substituteFounder(v *perigee.View, function string) perigee.NodeID {
	var ids []perigee.NodeID
	for _, p := range availableNodes(v, Main(function)) {
		ids = append(ids, p.ID)
	}

	switch last := v.Desired.DeletedGroups[function][0].Node; {
	case slices.Contains(ids, last):
		return last
	case len(ids) == 0:
		return ""
	}
	return slices.Min(ids)
}
