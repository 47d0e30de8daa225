package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// A container's layers are uploaded before its deploy, to the replica that will receive the bundle. The deploy's records
// authorize each request. Another node passes the bytes on without storing them.

// UploadTimeout limits one request with a layer, a bundle or an engine. A stalled upload fails much sooner.
const UploadTimeout = 12 * time.Hour

var errLayersMissing = errors.New("it lacks layers of the image: if no other replica has them, deploy again")

// uploadRequest is a request whose body starts with the records of a deploy.
type uploadRequest struct {
	revision, pointer []byte
	layer             perigee.Digest // set only for the slices of a layer
	content           io.Reader
}

func readUploadRequest(w http.ResponseWriter, r *http.Request) (req uploadRequest, err error) {
	end := time.Now().Add(UploadTimeout)
	_ = http.NewResponseController(w).SetWriteDeadline(end) // the default for mesh streams is too short
	req.content = peercall.PacedReader(w, r, end)
	req.revision, err = admin.ReadFrame(req.content)
	if err == nil {
		req.pointer, err = admin.ReadFrame(req.content)
	}
	if err != nil {
		return req, fmt.Errorf("read the deploy's records: %w", err)
	}
	if name := r.PathValue("digest"); name != "" {
		req.layer, err = perigee.ParseDigest(name)
	}
	return req, err
}

// ServeLayers handles POST /v1/layers, which asks what to upload, and POST /v1/layers/{digest}?node=ID, which uploads it.
func (d *Deployer) ServeLayers(w http.ResponseWriter, r *http.Request) (any, error) {
	req, err := readUploadRequest(w, r)
	if err != nil {
		return nil, err
	}
	if !req.layer.IsZero() {
		return struct{}{}, d.sendLayer(r.Context(), perigee.NodeID(r.URL.Query().Get("node")), req)
	}
	fn, plan, err := d.validateAndPlan(r.Context(), req.revision, req.pointer)
	if err != nil {
		return nil, err
	}
	return d.offerLayers(r.Context(), fn, plan, req)
}

// servePeerLayers is ServeLayers for requests that another node passes on.
func (d *Deployer) servePeerLayers(w http.ResponseWriter, r *http.Request) {
	var missing map[perigee.Digest]int
	req, err := readUploadRequest(w, r)
	if err == nil && req.layer.IsZero() {
		missing, err = d.missingLayers(r.Context(), d.self, req)
	} else if err == nil {
		err = d.sendLayer(r.Context(), d.self, req)
	}
	peercall.Respond(w, missing, peercall.OrRestarts(r.Context(), err))
}

// offerLayers finds the first replica that accepts a revision's layers.
func (d *Deployer) offerLayers(ctx context.Context, fn *perigee.Function, plan placement.Plan, req uploadRequest) (admin.MissingLayers, error) {
	var missing map[perigee.Digest]int
	to, err := d.findRecipient(ctx, fn, plan, req.revision, req.pointer, func(node perigee.NodeID) (err error) {
		if missing, err = d.missingLayers(ctx, node, req); err != nil {
			return fmt.Errorf("%s rejected the image: %w", node, err)
		}
		return nil
	})
	return admin.MissingLayers{Node: to.node, FirstSlice: missing}, err
}

// sortByRegion sorts nodes by the distance of their regions. Unlike measured times, that gives the upload, its next attempt
// and the deploy the same node.
func sortByRegion(v *perigee.View, from perigee.Region, ids []perigee.NodeID) {
	here, _ := v.Desired.Regions.Lookup(from)
	distance := func(id perigee.NodeID) float64 {
		p := v.Observed.Nodes[id]
		if p == nil || p.State != perigee.NodeAlive {
			return math.Inf(1)
		}
		there, _ := v.Desired.Regions.Lookup(p.Region)
		return here.Point.DistanceKm(there.Point)
	}
	slices.SortFunc(ids, func(a, b perigee.NodeID) int { return cmp.Or(cmp.Compare(distance(a), distance(b)), cmp.Compare(a, b)) })
}

func (d *Deployer) missingLayers(ctx context.Context, on perigee.NodeID, req uploadRequest) (missing map[perigee.Digest]int, err error) {
	if on == d.self {
		fn, err := d.checkCanStoreRevision(ctx, req.revision, req.pointer)
		if err != nil {
			return nil, err
		}
		return d.cfg.Worker.GatherLayers(ctx, fn.Live)
	}
	// The offer has a short timeout, which the next request cannot have because the replica may copy layers from its peers.
	_, err = d.offerBundle(ctx, on, req.revision, req.pointer)
	if err != nil && !errors.Is(err, errLayersMissing) {
		return nil, err
	}
	answer, err := d.postRecords(ctx, on, "/bundles/layers", http.NoBody, req.revision, req.pointer)
	if err == nil {
		err = json.Unmarshal(answer, &missing)
	}
	return missing, err
}

// sendLayer delivers the slices of a layer to a node. Both ends check the hard rules.
func (d *Deployer) sendLayer(ctx context.Context, to perigee.NodeID, req uploadRequest) error {
	if to == d.self {
		fn, err := d.checkCanStoreRevision(ctx, req.revision, req.pointer)
		if err != nil {
			return err
		}
		return wrapUploadTimeout(d.cfg.Worker.TakeLayer(ctx, fn.Live, req.layer, req.content))
	}
	fn, err := d.proposedFunction(ctx, req.revision, req.pointer)
	if err != nil {
		return err
	}
	if err := d.checkPeerMayHold(fn, to); err != nil {
		return err
	}
	_, err = d.postRecords(ctx, to, "/bundles/layers/"+req.layer.String(), req.content, req.revision, req.pointer)
	return err
}

// checkPeerMayHold applies the hard rules to a node that the client has named.
func (d *Deployer) checkPeerMayHold(fn *perigee.Function, to perigee.NodeID) error {
	v := d.cfg.Gossip.View()
	peer := v.Observed.Nodes[to]
	if peer == nil {
		return fmt.Errorf("there is no node %.80q", to)
	}
	if rule, ok := placement.Allowed(fn.Policy(), peer.NodeClaims, v.Desired.Regions); !ok {
		return fmt.Errorf("node %s in %s may not hold %s: %s", to, peer.Region, fn.Name, rule)
	}
	return nil
}

// sendStoredLayers uploads this node's layers for a change of placement. A new replica could not download them, because the
// old rules hold until the change is recorded.
func (d *Deployer) sendStoredLayers(ctx context.Context, limit *timeLimit, fn *perigee.Function, plan placement.Plan, revision, pointer []byte) error {
	if fn.Live.Manifest.Container == nil {
		return nil
	}
	missing, err := d.offerLayers(ctx, fn, plan, uploadRequest{revision: revision, pointer: pointer})
	if err != nil {
		return err
	}
	send := func(l perigee.Layer, first int) error {
		if err := d.cfg.Store.CheckLayer(fn.Name, l); err != nil {
			return err
		}
		f, err := os.Open(d.cfg.Store.Layers.Path(l.Digest))
		if err != nil {
			return err
		}
		defer f.Close()
		stream, err := bundle.NewSliceStream(f, l, first)
		if err != nil {
			return err
		}
		return d.sendLayer(ctx, missing.Node, uploadRequest{revision, pointer, l.Digest, limit.extendedBy(stream)})
	}
	for _, l := range fn.Live.Manifest.Layers() {
		first, ok := missing.FirstSlice[l.Digest]
		if !ok {
			continue
		}
		if err := send(l, first); err != nil {
			return fmt.Errorf("send the image to %s: %w", missing.Node, err)
		}
	}
	return nil
}

// checkSplitCanRun rejects a candidate that a replica of the live revision cannot run, because both share one plan.
func checkSplitCanRun(v *perigee.View, live *perigee.Function, candidate *perigee.Manifest) error {
	for _, id := range placement.NewPlanner(v).Plan(live).Replicas {
		if why, ok := placement.CanRun(candidate, v.Observed.Nodes[id]); !ok {
			return fmt.Errorf("both revisions of a split run on %s, but %s: deploy it without --split", id, why)
		}
	}
	return nil
}
