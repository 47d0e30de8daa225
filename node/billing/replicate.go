package billing

import (
	"context"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/peercall"
)

const (
	usageReplicaCount       = 2                // number of other nodes that store a node's hourly usage
	hourlyUsageSaveInterval = 10 * time.Second // maximum delay before a finished hour is saved
	replicationInterval     = 5 * time.Minute  // interval between replication rounds
	peerTimeout             = 10 * time.Second // timeout of one request to a peer
	replicationLookback     = 48 * time.Hour   // usage this recent is offered to replicas again, because downtime or clock changes can delay it
)

// replicationProgress records how far this process has replicated hourly usage. It is keyed by the node that recorded
// the usage and the node that receives the copy.
type replicationProgress map[[2]perigee.NodeID]time.Time

// Run saves and replicates the usage of each completed hour until ctx is canceled.
func (h *Hours) Run(ctx context.Context) error {
	var handing sync.WaitGroup
	defer handing.Wait()
	handing.Go(func() {
		for backoff.Sleep(ctx, replicationInterval); ctx.Err() == nil; backoff.Sleep(ctx, replicationInterval) {
			h.HandOver(ctx, time.Now())
		}
	})
	failed := false // log a persistent error, such as a full disk, only once
	for backoff.Sleep(ctx, hourlyUsageSaveInterval); ctx.Err() == nil; backoff.Sleep(ctx, hourlyUsageSaveInterval) {
		err := h.Kept.Save(time.Now())
		if err != nil && !failed {
			h.Log.Warn("failed to save hourly usage; it stays in memory until it can be saved", "err", err)
		}
		failed = err != nil
	}
	return nil
}

// HandOver offers every locally stored hourly usage file to the nodes that should have a copy, and sends the files that
// they lack. Because every node does this, a lost copy is replaced within minutes, and a node that lost its disk gets
// its own usage back.
func (h *Hours) HandOver(ctx context.Context, now time.Time) {
	if h.replicatedUntil == nil {
		h.replicatedUntil = replicationProgress{}
	}
	nodes, err := h.Kept.Nodes()
	if err != nil {
		h.Log.Warn("failed to replicate hourly usage", "err", err)
		return
	}
	members := aliveNodeIDs(h.Members())
	for _, node := range nodes {
		for _, to := range usageReplicaNodes(node, members) {
			if to == h.Self {
				continue
			}
			at := [2]perigee.NodeID{node, to}
			from := h.replicatedUntil[at]
			if !from.IsZero() {
				from = from.Add(-replicationLookback)
			}
			if err := h.replicateMissingHours(ctx, node, to, from); err != nil {
				h.Log.Debug("failed to replicate hourly usage", "node", node, "peer", to, "err", err)
				continue
			}
			h.replicatedUntil[at] = now
		}
	}
}

// Leave closes the current hour and replicates this node's recent usage before shutdown.
func (h *Hours) Leave(ctx context.Context, now time.Time) {
	if err := h.Kept.Close(now); err != nil {
		h.Log.Warn("failed to save the current hour's usage at shutdown", "err", err)
	}
	for _, to := range usageReplicaNodes(h.Self, aliveNodeIDs(h.Members())) {
		if to == h.Self {
			continue
		}
		if err := h.replicateMissingHours(ctx, h.Self, to, now.Add(-replicationLookback)); err != nil {
			h.Log.Debug("failed to replicate hourly usage", "peer", to, "err", err)
		}
	}
}

// usageReplicaNodes returns the nodes that should store a node's usage: the node itself and others chosen by rendezvous
// hashing, so that a membership change moves few copies.
func usageReplicaNodes(node perigee.NodeID, alive []perigee.NodeID) []perigee.NodeID {
	others := slices.DeleteFunc(slices.Clone(alive), func(id perigee.NodeID) bool { return id == node })
	slices.SortFunc(others, byWeight(string(node)))
	slices.Reverse(others)
	others = others[:min(usageReplicaCount, len(others))]
	if slices.Contains(alive, node) {
		others = append(others, node)
	}
	return others
}

// aliveNodeIDs returns the sorted IDs of the live members.
func aliveNodeIDs(members []gossip.Member) (out []perigee.NodeID) {
	for _, m := range members {
		if m.State == perigee.NodeAlive {
			out = append(out, m.ID)
		}
	}
	slices.Sort(out)
	return out
}

// replicateMissingHours sends a peer the hourly usage files that it lacks, among those that node has recorded since
// from.
func (h *Hours) replicateMissingHours(ctx context.Context, node, to perigee.NodeID, from time.Time) error {
	list, err := h.Kept.Names(node, from, time.Time{})
	if err != nil || len(list) == 0 {
		return err
	}
	missing, err := missingHoursMethod.Send(ctx, h.To(to), hourFilesByNode{node: list})
	if err != nil {
		return err
	}
	for _, name := range missing[node] {
		b, err := h.Kept.Read(node, name)
		if err != nil {
			return err
		}
		if err := h.sendHourFile(ctx, to, node, name, b); err != nil {
			return err
		}
	}
	return nil
}

func (h *Hours) sendHourFile(ctx context.Context, to, node perigee.NodeID, name string, b []byte) error {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	_, err := peercall.Post(ctx, h.To(to), "/usage/hours/"+string(node)+"/"+name, b)
	return err
}

// missingHourFiles returns those of a peer's hourly usage files that this node lacks.
func (h *Hours) missingHourFiles(_ context.Context, _ perigee.NodeClaims, offered hourFilesByNode) (hourFilesByNode, error) {
	missing := hourFilesByNode{}
	for node, list := range offered {
		has, err := h.Kept.Names(node, time.Time{}, time.Time{})
		if err != nil {
			return nil, peercall.WithStatus(http.StatusBadRequest, err)
		}
		missing[node] = slices.DeleteFunc(list, func(name string) bool {
			_, found := slices.BinarySearch(has, name)
			return found
		})
	}
	return missing, nil
}

func (h *Hours) serveHourUpload(w http.ResponseWriter, r *http.Request) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, peercall.MaxAnswer))
	if err == nil {
		err = h.Kept.Put(perigee.NodeID(r.PathValue("node")), r.PathValue("name"), b)
	}
	peercall.Done(w, err)
}
