package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/placement"
)

// This file changes where a function runs, without a new bundle: a signed pointer to the revision that
// is live, with other rules. The way is that of a deploy without its bundle: verify, plan, and where no
// holder of the new plan has the bundle yet, bring it to one first: were the record first, the function would be down
// until a node had compiled it. Then the record is written, and whoever the new hard rules exclude stops at once, without
// a time of grace, and lets go of all it has.

// move puts a pointer with another placement in force.
func (d *Deployer) move(ctx context.Context, pointer []byte) (out admin.Placed, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, Timeout, fmt.Errorf("timed out after %v", Timeout))
	defer cancel()
	_, ptr, err := open[*record.Pointer](pointer)
	if err != nil {
		return out, fmt.Errorf("change a placement: the pointer record: %w", err)
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("change the placement of %s: nothing was changed: %w", ptr.Function, control.OrRestarts(ctx, err))
		}
	}()
	live := d.gossip.View().Desired.Functions[ptr.Function]
	if live == nil || live.Live.ID != record.RevisionID(ptr.Revision) {
		return out, fmt.Errorf("revision %s is not the live one: see `perigee show %s`", record.RevisionID(ptr.Revision), ptr.Function)
	}
	revision, ok := d.gossip.Record(ptr.Revision)
	if !ok {
		return out, fmt.Errorf("the record of revision %s is not known here yet: try again in a moment", live.Live.ID)
	}
	fn, plan, err := d.prepare(ctx, revision, pointer)
	if err != nil {
		return out, err
	}
	first := d.holderOf(fn, plan)
	if first == "" {
		if !d.store.Has(fn.Live.Bundle) {
			return d.relay(ctx, fn, pointer)
		}
		if first, err = d.bringTo(ctx, fn, plan, revision, pointer); err != nil {
			return out, err
		}
		out.Brought = first
	}
	ack, err := d.record(ctx, fn, first, revision, pointer)
	if err != nil {
		return out, err
	}
	out.Changed, out.Stored = true, ack.Stored
	d.log.Info("placement changed", "function", fn.Name, "revision", fn.Live.ID, "stored", ack.Stored)
	return out, nil
}

// holderOf returns a planned holder that has the bundle, the warmest; "" = there is none.
func (d *Deployer) holderOf(fn *perigee.Function, plan placement.Plan) (best perigee.NodeID) {
	nodes, most := d.gossip.View().Observed.Nodes, perigee.Absent
	for _, id := range plan.Holders {
		if p := nodes[id]; p != nil && p.Routable() && p.Revisions[fn.Live.ID] > most {
			best, most = id, p.Revisions[fn.Live.ID]
		}
	}
	return best
}

// bringTo sends the bundle from here to a planned holder.
func (d *Deployer) bringTo(ctx context.Context, fn *perigee.Function, plan placement.Plan, records ...[]byte) (perigee.NodeID, error) {
	defer d.rep.Use(fn.Live.Bundle)()
	archive, _, err := d.store.Open(fn.Live.Bundle)
	if err != nil {
		return "", err
	}
	defer archive.Close()
	first, err := d.place(ctx, fn, plan, archive, func(admin.DeployEvent) {}, records...)
	if err != nil {
		return "", err
	}
	d.awaitNews(ctx, fn, first, perigee.Held)
	return first, nil
}

// relay has the nearest node that has the bundle do it.
func (d *Deployer) relay(ctx context.Context, fn *perigee.Function, pointer []byte) (out admin.Placed, err error) {
	holders := d.rep.Holders(fn.Live.ID)
	if len(holders) == 0 {
		return out, errors.New("no running node has its bundle: deploy it again from its sources")
	}
	ctx, done := control.Outlasting(ctx)
	defer done()
	answer, err := control.Post(ctx, d.control(holders[0]), "/placement", pointer)
	if err != nil {
		return out, fmt.Errorf("forward the change to %s, which has the bundle: %w", holders[0], err)
	}
	return out, json.Unmarshal(answer, &out)
}

// ServePlacement is POST /v1/placement: the body is the pointer record.
func (d *Deployer) ServePlacement(r *http.Request) (any, error) {
	pointer, err := io.ReadAll(io.LimitReader(r.Body, record.MaxSize+1))
	if err != nil {
		return nil, fmt.Errorf("read the pointer: %w", err)
	}
	return d.move(r.Context(), pointer)
}

// ServeNodePlacement is POST /placement on the control connection, of a node that does not have the bundle.
func (d *Deployer) ServeNodePlacement(w http.ResponseWriter, r *http.Request) {
	pointer, err := io.ReadAll(io.LimitReader(r.Body, record.MaxSize+1))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	_, ptr, err := open[*record.Pointer](pointer)
	if err == nil {
		if live := d.gossip.View().Desired.Functions[ptr.Function]; live == nil || !d.store.Has(live.Live.Bundle) {
			err = errors.New("this node no longer has the bundle: try again")
		}
	}
	var out admin.Placed
	if err == nil {
		out, err = d.move(r.Context(), pointer)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	control.WriteJSON(w, http.StatusOK, out)
}
