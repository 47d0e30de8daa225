package gossip

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

func TestGoodRevisionOutlastsDeploysUntilReplacedOrRemoved(t *testing.T) {
	w := newWorld(t)
	var raws [][]byte
	state := &reducedState{}
	add := func(more ...[]byte) { // like a node, it forgets obsolete records after each change
		raws = append(raws, more...)
		_, state = w.fold(raws...)
		raws = slices.DeleteFunc(raws, func(raw []byte) bool {
			return slices.ContainsFunc(state.obsoleteRecords, func(e *recordEntry) bool { return e.id == record.ID(raw) })
		})
	}
	point := func(revision perigee.Digest) []byte {
		return w.sign("operator", state.latestDeployIDs("shop"), &record.Pointer{Function: "shop", Revision: revision, Past: state.ancestorIDs("shop")})
	}
	deploy := func(times int) (last perigee.Digest) {
		for range times {
			revision, _ := w.deploy("operator", manifest("shop"))
			last = record.ID(revision)
			add(revision, point(last))
		}
		return last
	}
	good := func(node perigee.NodeID, revision perigee.Digest, served bool) {
		add(w.sign(string(node), nil, &record.GoodRevision{Function: "shop", Revision: revision, Served: served, Chain: w.chain(perigee.NodeClaims{ID: node, Region: "fra"})}))
	}
	expect := func(when string, want ...perigee.Digest) {
		t.Helper()
		fn := state.desired.Functions["shop"]
		if !slices.EqualFunc(fn.Kept[maxRetainedRevisions:], want, func(rev *perigee.Revision, id perigee.Digest) bool {
			return rev.ID == record.RevisionID(id) && slices.Contains(fn.History, rev.ID)
		}) {
			t.Errorf("%s: %d revisions are kept, want the latest two and %v, listed in %v", when, len(fn.Kept), want, fn.History)
		}
	}
	deploy(1) // the first deploy is never collected, because it dates the claim to the route
	served, passed := deploy(1), deploy(1)
	good("fra-1", served, true)
	good("ams-1", passed, false)
	later := deploy(record.MaxPast + 2)
	expect("after many deploys", passed, served)

	add(w.sign("operator", nil, &record.Revoke{Node: "fra-1"}))
	good("fra-1", later, true)
	expect("after a revoked node named another", passed, served)

	good("ams-1", later, true)
	deploy(3)
	expect("after a later one served", later, passed)
	if state.findRevision("shop", served) != nil {
		t.Error("the replaced good revision was not collected")
	}

	add(point(perigee.Digest{}))
	if slices.ContainsFunc(w.parsed(raws...), func(e *recordEntry) bool { return e.rec.Kind == record.KindGood }) {
		t.Error("a removed function still has records of good revisions")
	}
	deploy(4)
	expect("after a removal")
}
