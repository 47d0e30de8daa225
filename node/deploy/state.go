package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// assignStatePrimary makes a node the primary of a function's state, unless it has one. State that is still in a
// backup gets no primary, because empty buckets would take its place.
func (d *Deployer) assignStatePrimary(ctx context.Context, fn *perigee.Function, primary perigee.NodeID) error {
	if !d.cfg.State.NeedsPrimary(&fn.Live.Manifest) {
		return nil
	}

	d.cfg.Groups.KeepForDeploy(ctx, fn.Name)
	if v := d.cfg.Gossip.View(); len(v.Desired.Primaries[fn.Name]) > 0 || group.AwaitsRestore(v, fn.Name) {
		return nil
	}
	if primary == d.self {
		return d.cfg.Groups.Found(ctx, fn.Name)
	}
	if _, err := peercall.Post(ctx, d.cfg.Control(primary), "/state/found/"+fn.Name, nil); err != nil {
		return err
	}
	peercall.Await(ctx, d.cfg.Gossip, replicaStateGossipTimeout, func() bool { return len(d.cfg.Gossip.View().Desired.Primaries[fn.Name]) > 0 })
	return nil
}

// prepareStateForProbe makes the state usable for the startup and the health check that are about to run on this node.
func (d *Deployer) prepareStateForProbe(ctx context.Context, fn *perigee.Function) error {
	v := d.cfg.Gossip.View()
	if v.Desired.Functions[fn.Name] == nil && fn.Live.Manifest.Health == "" && !startsWithDatabase(&fn.Live.Manifest) {
		return nil // this probe cannot fail the deploy, and a new function should start with empty buckets
	}
	if group.KeyNamed(fn.Name).Allows(v, d.cfg.Self) != nil {
		return nil // the current placement rules hold until the deploy is recorded
	}
	return d.assignStatePrimary(ctx, fn, d.self)
}

// checkPlacementAllowsState explains why this node cannot reach a function's state during a deploy, and returns nil if it
// can. The current rules hold until the deploy is recorded.
func (d *Deployer) checkPlacementAllowsState(v *perigee.View, function string) error {
	if rule, ok := group.MayHandle(v, function, d.cfg.Self); !ok {
		return fmt.Errorf("the current placement excludes %s (%s): first move the function with `perigee placement set %s` "+
			"and --file perigee.toml or flags like --pin, then deploy with --placement manifest", d.self, rule, function)
	}
	if h, _ := group.KeyNamed(function).Primary(v); h != nil && group.KeyNamed(function).Allows(v, d.cfg.Self) != nil {
		return fmt.Errorf("the data of an earlier deploy of %s is on %s: deploy with a placement that allows that node, "+
			"then move the function with `perigee placement set %[1]s`", function, h.Node)
	}
	return nil
}

// startsWithDatabase reports whether a function's startup may need its state: Python's top-level code can open a database,
// and so can the main function of a Go program.
func startsWithDatabase(m *perigee.Manifest) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(m.SQL)), func(d perigee.Database) bool { return d.File != "" || m.Source == "" })
}

// probeLackedState reports whether the probe of a new function failed because prepareStateForProbe did not create its
// state. The guest's exception then quotes the error of kv.Primary. The binding of a Workflow keeps trying instead, so that the
// probe has no response and an empty summary.
func probeLackedState(v *perigee.View, fn *perigee.Function, probeSummary string) bool {
	if v.Desired.Functions[fn.Name] != nil || fn.Live.Manifest.Health != "" {
		return false
	}
	h, err := group.KeyNamed(fn.Name).Primary(v)
	if h != nil || err == nil {
		return false
	}
	return strings.Contains(probeSummary, err.Error()) || (probeSummary == "" && len(fn.Live.Manifest.Workflows) > 0)
}

// uploadOrder returns the nodes to which a new revision is offered: this node if it is suitable, and then the nearest.
func (d *Deployer) uploadOrder(fn *perigee.Function, planned []perigee.NodeID) []perigee.NodeID {
	v, ids := d.cfg.Gossip.View(), d.nodesForFirstUpload(fn, planned)
	if fn.Live.Manifest.RunsAtPrimary() && len(v.Desired.Primaries[fn.Name]) == 0 {
		ids = nodesForNewPrimary(v, fn, ids)
	}
	ids = d.cfg.Worker.Nearest(ids)
	if isLarge(fn.Live) {
		sortByRegion(v, d.cfg.Self.Region, ids)
	}
	if slices.Contains(ids, d.self) {
		ids = withFirst(ids, d.self)
	}
	// The clients of a planned replica that deploys are probably nearby. Their writes cross the same distance wherever the
	// majority is, but a distant primary would also slow down their reads.
	if fn.Live.Manifest.KeepsState() && len(v.Desired.Primaries[fn.Name]) == 0 {
		staysHere := slices.Contains(ids, d.self) && slices.Contains(planned, d.self)
		ids = orderForNewPrimary(v, fn, ids, d.cfg.Self.Region, staysHere)
	}
	// The first node runs the release command, the health check and the canary, all of which may call other functions.
	avoided := placement.AvoidedForCallees(fn, v, ids, "")
	if i := slices.IndexFunc(ids, func(id perigee.NodeID) bool { return avoided[id] == "" }); i > 0 {
		ids = withFirst(ids, ids[i])
	}
	if manifest.HasOneInstance(fn) && manifest.IsServer(&fn.Live.Manifest) { // the probe starts the instance
		first := placement.InstanceNode(fn, v, nil)
		primary, _ := group.KeyNamed(fn.Name).Primary(v)
		if slices.Contains(ids, first) || (primary != nil && primary.Node == first) {
			ids = withFirst(ids, first)
		}
	} else if manifest.HasOneInstance(fn) {
		serves := placement.NewPlanner(v).Plan(fn).Warm
		if i := slices.IndexFunc(ids, func(id perigee.NodeID) bool { return serves[id] }); i > 0 {
			ids = withFirst(ids, ids[i])
		}
	}
	if primary := primaryForCanary(v, fn); primary != "" {
		ids = withFirst(ids, primary)
	}
	return ids
}

func canRun(fn *perigee.Function, p *perigee.Peer) bool {
	_, ok := placement.CanRun(&fn.Live.Manifest, p)
	return ok
}

func withFirst(ids []perigee.NodeID, first perigee.NodeID) []perigee.NodeID {
	return slices.Insert(slices.DeleteFunc(ids, func(id perigee.NodeID) bool { return id == first }), 0, first)
}

// nodesForNewPrimary narrows the nodes for the first upload, which becomes the primary, to those that may serve all callers.
// If that leaves none, it returns other nodes that may.
func nodesForNewPrimary(v *perigee.View, fn *perigee.Function, ids []perigee.NodeID) []perigee.NodeID {
	var suitable, others []perigee.NodeID
	for _, p := range v.Observed.ByID() {
		switch {
		case !p.Routable() || !mayServeAllCallers(v, fn, p) || !canRun(fn, p):
		case slices.Contains(ids, p.ID):
			suitable = append(suitable, p.ID)
		default:
			others = append(others, p.ID)
		}
	}
	switch {
	case len(suitable) > 0:
		return suitable
	case len(others) > 0:
		return others
	}
	return ids // the state moves when such a node is back
}

// orderForNewPrimary puts the node first that should become a function's first primary.
func orderForNewPrimary(v *perigee.View, fn *perigee.Function, ids []perigee.NodeID, here perigee.Region, staysHere bool) []perigee.NodeID {
	policy := fn.Policy()
	choosesPlace := len(policy.Prefer)+len(policy.Warm) > 0 || (policy.Near != "" && policy.Near != perigee.NearClient)
	switch {
	case choosesPlace:
		placement.SortByChosenPlace(fn, v, ids)
	case !staysHere && len(ids) > 0:
		ids = withNearMajorityFirst(v, fn, ids, here)
	}
	return ids
}

// withNearMajorityFirst puts a node first whose writes would wait only for a nearby replica. For a new function, the node
// may lie outside the plan if a replica can follow it there.
func withNearMajorityFirst(v *perigee.View, fn *perigee.Function, ids []perigee.NodeID, here perigee.Region) []perigee.NodeID {
	policy := fn.Policy()
	codeFollows := v.Desired.Functions[fn.Name] == nil && fn.Live.Manifest.Container == nil && policy.Max == 0
	allowed := slices.DeleteFunc(v.Observed.ByID(), func(p *perigee.Peer) bool { return !p.Routable() || p.Full || !mayServeAllCallers(v, fn, p) })
	var suitable []perigee.NodeID
	for _, p := range allowed {
		isNearVoter := func(other *perigee.Peer) bool {
			failsTogether := other == p || (policy.Survive == perigee.SurviveRegion && other.Region == p.Region)
			return !failsTogether && placement.Away(v, p.Region, other) <= manifest.NearbyVoter
		}
		getsCode := codeFollows || slices.Contains(ids, p.ID)
		if getsCode && canRun(fn, p) && slices.ContainsFunc(allowed, isNearVoter) {
			suitable = append(suitable, p.ID)
		}
	}
	if len(suitable) == 0 || slices.Contains(suitable, ids[0]) {
		return ids
	}
	sortByRegion(v, here, suitable)
	return withFirst(ids, suitable[0])
}

// primaryForCanary returns the leader of a group if it should run a new revision first, and otherwise "". A canary on another
// node would never execute the code that runs there. That is the primary, unless only other cells have objects in use.
func primaryForCanary(v *perigee.View, fn *perigee.Function) perigee.NodeID {
	live := v.Desired.Functions[fn.Name]
	alreadyLive := live != nil && live.Live.ID == fn.Live.ID
	primary, err := group.KeyNamed(fn.Name).Primary(v)
	if err != nil || !fn.Live.Manifest.RunsAtPrimary() || alreadyLive {
		return ""
	}

	suits := func(p *perigee.Peer) bool {
		return p != nil && p.Routable() && mayServeAllCallers(v, fn, p) && canRun(fn, p)
	}
	for _, c := range group.Cells(v, fn.Name) {
		if p := v.Observed.Nodes[c.Leader]; suits(p) && p.Objects[fn.Name]&perigee.ObjectsActive != 0 && fn.Live.Manifest.Isolation != "single" {
			return p.ID
		}
	}

	if !suits(v.Observed.Nodes[primary.Node]) {
		return ""
	}
	return primary.Node
}

// nodesForFirstUpload returns the nodes that may receive a new revision first and run its health check. If the function
// has state, it prefers nodes that can already reach the state: a change of placement takes effect only after the
// check, and the state of a function that is not deployed is accessible only on its primary and standby.
func (d *Deployer) nodesForFirstUpload(fn *perigee.Function, planned []perigee.NodeID) []perigee.NodeID {
	v := d.cfg.Gossip.View()
	if live := v.Desired.Functions[fn.Name]; len(fn.Live.Manifest.State)+len(fn.Live.Manifest.SQL)+len(fn.Live.Manifest.Blobs) == 0 || (live != nil && live.Live.ID == fn.Live.ID) {
		return planned
	}
	unsuitable := func(id perigee.NodeID) bool {
		p := v.Observed.Nodes[id]
		if p == nil || !p.Routable() || group.KeyNamed(fn.Name).Allows(v, p.NodeClaims) != nil {
			return true
		}
		_, ok := placement.Allowed(fn.Policy(), p.NodeClaims, v.Desired.Regions)
		return !ok || !canRun(fn, p)
	}
	if ids := slices.DeleteFunc(slices.Clone(planned), unsuitable); len(ids) > 0 {
		return ids
	}
	if h, _ := group.KeyNamed(fn.Name).Primary(v); h != nil && !unsuitable(h.Node) {
		return []perigee.NodeID{h.Node}
	}
	return planned
}
