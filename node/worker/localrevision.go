package worker

import (
	"errors"
	"iter"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/exposure"
	"github.com/perigee-edge/perigee/runtime"
)

// localRevision is a revision that is stored or loaded on this node.
type localRevision struct {
	rev                  *perigee.Revision
	replicaState         perigee.Warmth  // Held or Warm
	transports           guestTransports // set only while the revision is loaded
	secretVersions       string          // versions of the secrets that the guest was loaded with
	lastRequestUnixNanos atomic.Int64    // time of the last request, in Unix nanoseconds

	server serverState

	exposure exposure.Signs // those that the build has not seen

	trial trialInstance // gets the probes instead of the loaded revision; set only by TrySecrets

	firstRequest atomic.Pointer[time.Time] // see firstRequestTime

	responseCount atomic.Uint64 // responses since the revision was loaded
	unanswered    atomic.Int32  // running requests that have not begun a response with a status below 500

	requestDuration   medianDuration // median request duration
	totalRequestNanos atomic.Int64   // total request duration in nanoseconds

	keepUntil     time.Time // guarded by mu: keep a revision downloaded on demand until this time
	reservedUntil time.Time // guarded by mu: a standby keeps the instance that it has started for a handover until this time
	unneededSince time.Time // guarded by mu: when the revision became unneeded; zero if it is needed
	rollbackOnly  bool      // guarded by mu: kept only for rollbacks
}

func (h *localRevision) recordRequest(now time.Time) { h.lastRequestUnixNanos.Store(now.UnixNano()) }

// idleTime returns the time since the last request.
func (h *localRevision) idleTime(now time.Time) time.Duration {
	return now.Sub(time.Unix(0, h.lastRequestUnixNanos.Load()))
}

// localRevisions is the set of revisions on this node. Lookups take no lock.
type localRevisions struct{ byID sync.Map }

// get returns the local state of a revision, or nil.
func (hs *localRevisions) get(id perigee.RevisionID) *localRevision {
	h, _ := hs.byID.Load(id)
	got, _ := h.(*localRevision)
	return got
}

// set adds a revision, or removes it if h is nil.
func (hs *localRevisions) set(id perigee.RevisionID, h *localRevision) {
	if h == nil {
		hs.byID.Delete(id)
		return
	}
	hs.byID.Store(id, h)
}

func (hs *localRevisions) all() iter.Seq2[perigee.RevisionID, *localRevision] {
	return func(yield func(perigee.RevisionID, *localRevision) bool) {
		hs.byID.Range(func(id, h any) bool { return yield(id.(perigee.RevisionID), h.(*localRevision)) })
	}
}

// servesFile reports whether a request is answered without running any code, as it is for the static files of a JavaScript or
// Python function, and for those of Spin's file server.
func (h *localRevision) servesFile(asked *http.Request) bool {
	filesComeFirst := h.rev.Manifest.Source != "" || !h.rev.Manifest.Assets.IsZero()
	return filesComeFirst && h.transports.staticFiles.hasFile(asked)
}

// HasPublicFile reports whether a revision is loaded here, and has a public file at a path.
func (r *Replicator) HasPublicFile(id perigee.RevisionID, urlPath string) bool {
	h := r.lookup(id)
	return h != nil && h.transports.staticFiles != nil && h.transports.staticFiles.hasPath(urlPath)
}

// Exposures returns the signs of exposure that no build has seen, for the revisions on this node.
func (r *Replicator) Exposures() map[perigee.RevisionID]exposure.Signs {
	signs := map[perigee.RevisionID]exposure.Signs{}
	for id, h := range r.revisions.all() {
		signs[id] = h.exposure
	}
	return signs
}

// recordDuration records the duration of a request that reached the guest. Failed requests stay out of the median, so
// that a replica that fails quickly does not look fast.
func (h *localRevision) recordDuration(began time.Time, status int, err error) {
	var full *runtime.Overload
	if errors.As(err, &full) {
		return
	}
	now := time.Now()
	h.totalRequestNanos.Add(int64(now.Sub(began)))
	if err == nil && status < http.StatusInternalServerError {
		h.requestDuration.add(now.Sub(began), now)
	}
}
