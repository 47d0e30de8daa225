package deploy

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/peercall"
)

// A replica advertises a revision before the deploy's records exist, but refuses its requests until they arrive. The
// records can be acknowledged by any peer or by none, so a warm replica alone does not mean that the revision serves.

const (
	recordsOnReplicaTimeout = 30 * time.Second // enough for a broken connection to time out and for gossip to catch up
	recordsPollTimeout      = 2 * time.Second  // how long a replica holds one request
	recordsRetryDelay       = 100 * time.Millisecond
)

// awaitRecordsOnReplica waits until first, the replica that has loaded a recorded revision, has its records. stored lists
// the nodes that have acknowledged them. If another of the replicas is among those, one attempt is enough.
func (d *Deployer) awaitRecordsOnReplica(ctx context.Context, fn *perigee.Function, first perigee.NodeID, replicas, stored []perigee.NodeID) error {
	if slices.Contains(stored, first) {
		return nil
	}
	otherCanServe := slices.ContainsFunc(replicas, func(id perigee.NodeID) bool { return slices.Contains(stored, id) })
	ctx, cancel := context.WithTimeout(ctx, recordsOnReplicaTimeout)
	defer cancel()
	for {
		err := d.askRecorded(ctx, first, fn)
		if err == nil || otherCanServe {
			return nil
		}
		backoff.Sleep(ctx, recordsRetryDelay)
		if ctx.Err() != nil {
			return fmt.Errorf("revision %s is recorded, but its replica %s has not confirmed that, so it may not serve yet (%w): see `perigee status`", fn.Live.ID, first, err)
		}
	}
}

func (d *Deployer) askRecorded(ctx context.Context, to perigee.NodeID, fn *perigee.Function) error {
	ctx, cancel := context.WithTimeout(ctx, 2*recordsPollTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://perigee/bundles/%s/%s/recorded", fn.Name, fn.Live.ID), nil)
	if err != nil {
		return err
	}
	resp, err := d.cfg.Control(to).RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	return peerError(resp)
}

func (d *Deployer) serveRecorded(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("function")
	if !peercall.Await(r.Context(), d.cfg.Gossip, recordsPollTimeout, func() bool {
		_, _, ok := d.cfg.Gossip.RevisionByID(name, perigee.RevisionID(r.PathValue("revision")))
		return ok && len(d.cfg.Gossip.Heads(name)) > 0
	}) {
		http.Error(w, "the records have not arrived", http.StatusServiceUnavailable)
	}
}
