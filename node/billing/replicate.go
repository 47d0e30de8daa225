package billing

import (
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/digest"
	"github.com/perigee-edge/perigee/node/control"
)

const (
	replicaCount   = 2                // number of other nodes that store a node's hourly usage
	saveEvery      = 10 * time.Second // maximum delay before a finished hour is saved
	replicateEvery = 5 * time.Minute  // interval between replication rounds
	peerTimeout    = 10 * time.Second // timeout of one request to a peer
	reofferWindow  = 48 * time.Hour   // period offered again, because downtime or clock changes can delay an hour
)

// offeredUntil records, by source and destination node, up to which time this process has offered hours.
type offeredUntil map[[2]perigee.NodeID]time.Time

// Run saves and replicates finished hours until ctx is canceled.
func (h *Hours) Run(ctx context.Context) error {
	var handing sync.WaitGroup
	defer handing.Wait()
	handing.Go(func() {
		for control.Pause(ctx, replicateEvery); ctx.Err() == nil; control.Pause(ctx, replicateEvery) {
			h.HandOver(ctx, time.Now())
		}
	})
	failed := false // log a persistent error, such as a full disk, only once
	for control.Pause(ctx, saveEvery); ctx.Err() == nil; control.Pause(ctx, saveEvery) {
		err := h.Kept.Save(time.Now())
		if err != nil && !failed {
			h.Log.Warn("usage by the hour stays in memory until it can be saved", "err", err)
		}
		failed = err != nil
	}
	return nil
}

// HandOver offers every locally stored hour to its replicas and sends the ones they lack. Because every replica
// does this, a lost copy is replaced within minutes, and a node that lost its disk gets its own usage back.
func (h *Hours) HandOver(ctx context.Context, now time.Time) {
	if h.offeredUntil == nil {
		h.offeredUntil = offeredUntil{}
	}
	nodes, err := h.Kept.Nodes()
	if err != nil {
		h.Log.Warn("replicate hourly usage", "err", err)
		return
	}
	members := alive(h.Members())
	for _, node := range nodes {
		for _, to := range replicasOf(node, members) {
			if to == h.Self {
				continue
			}
			at := [2]perigee.NodeID{node, to}
			from := h.offeredUntil[at]
			if !from.IsZero() {
				from = from.Add(-reofferWindow)
			}
			if err := h.offer(ctx, node, to, from); err != nil {
				h.Log.Debug("replicate hourly usage", "node", node, "peer", to, "err", err)
				continue
			}
			h.offeredUntil[at] = now
		}
	}
}

// Leave closes the current hour and replicates this node's recent usage before shutdown.
func (h *Hours) Leave(ctx context.Context, now time.Time) {
	if err := h.Kept.Close(now); err != nil {
		h.Log.Warn("close the hour of usage", "err", err)
	}
	for _, to := range replicasOf(h.Self, alive(h.Members())) {
		if to == h.Self {
			continue
		}
		if err := h.offer(ctx, h.Self, to, now.Add(-reofferWindow)); err != nil {
			h.Log.Debug("replicate hourly usage", "peer", to, "err", err)
		}
	}
}

// replicasOf returns the nodes that should store a node's usage: the node itself and others chosen by rendezvous
// hashing, so that a membership change moves few copies.
func replicasOf(node perigee.NodeID, alive []perigee.NodeID) []perigee.NodeID {
	weight := func(id perigee.NodeID) uint64 {
		d := digest.Sum([]byte(string(node) + " " + string(id)))
		return binary.BigEndian.Uint64(d[:])
	}
	others := slices.DeleteFunc(slices.Clone(alive), func(id perigee.NodeID) bool { return id == node })
	slices.SortFunc(others, func(a, b perigee.NodeID) int {
		if weight(a) > weight(b) {
			return -1
		}
		return 1
	})
	others = others[:min(replicaCount, len(others))]
	if slices.Contains(alive, node) {
		others = append(others, node)
	}
	return others
}

// alive returns the sorted IDs of the live members.
func alive(members []gossip.Member) (out []perigee.NodeID) {
	for _, m := range members {
		if m.State == perigee.NodeAlive {
			out = append(out, m.ID)
		}
	}
	slices.Sort(out)
	return out
}

// offer sends a peer any of node's hours since from that the peer lacks.
func (h *Hours) offer(ctx context.Context, node, to perigee.NodeID, from time.Time) error {
	list, err := h.Kept.Names(node, from, time.Time{})
	if err != nil || len(list) == 0 {
		return err
	}
	var missing names
	if err := post(ctx, h.To(to), "/usage/hours/missing", names{node: list}, &missing); err != nil {
		return err
	}
	for _, name := range missing[node] {
		b, err := h.Kept.Read(node, name)
		if err != nil {
			return err
		}
		if err := h.put(ctx, to, node, name, b); err != nil {
			return err
		}
	}
	return nil
}

func (h *Hours) put(ctx context.Context, to, node perigee.NodeID, name string, b []byte) error {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	_, err := control.Post(ctx, h.To(to), "/usage/hours/"+string(node)+"/"+name, b)
	return err
}

// serveMissing responds with the offered hours that this node does not have.
func (h *Hours) serveMissing(w http.ResponseWriter, r *http.Request) {
	var offered names
	if !readJSON(w, r, &offered) {
		return
	}
	missing := names{}
	for node, list := range offered {
		has, err := h.Kept.Names(node, time.Time{}, time.Time{})
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		missing[node] = slices.DeleteFunc(list, func(name string) bool {
			_, found := slices.BinarySearch(has, name)
			return found
		})
	}
	h.respond(w, missing, nil)
}

func (h *Hours) servePut(w http.ResponseWriter, r *http.Request) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, control.MaxAnswer))
	if err == nil {
		err = h.Kept.Put(perigee.NodeID(r.PathValue("node")), r.PathValue("name"), b)
	}
	control.Done(w, err)
}
