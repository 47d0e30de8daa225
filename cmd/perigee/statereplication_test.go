package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
)

func TestNodeRemovalIsBlockedIfStateNeedsItsReplica(t *testing.T) {
	voter := func(id perigee.NodeID, current bool) perigee.Replica {
		return perigee.Replica{Node: id, Voter: true, Current: current}
	}
	replication := func(primary perigee.NodeID, replicas ...perigee.Replica) *perigee.Replication {
		return &perigee.Replication{Primary: primary, Replicas: replicas}
	}
	standby := perigee.Replica{Node: "b", Current: true}
	for name, c := range map[string]struct {
		replication *perigee.Replication
		needed      string // the nodes that cannot be removed
	}{
		"healthy":             {replication("a", voter("a", true), voter("b", true), voter("c", true)), ""},
		"election":            {replication("", voter("a", false), voter("b", true), voter("c", true)), "bc"},
		"one replica down":    {replication("a", voter("a", true), voter("b", true), voter("c", false)), "ab"},
		"lost majority":       {replication("", voter("a", false), voter("b", false), voter("c", true)), "abc"},
		"standby":             {replication("a", voter("a", true), standby), "a"},
		"standby, no primary": {replication("", voter("a", false), standby), "ab"},
		"standby is behind":   {replication("a", voter("a", true), perigee.Replica{Node: "b"}), "a"},
		"fixed primary":       {&perigee.Replication{Primary: "a", Chooser: "operator", Replicas: []perigee.Replica{voter("a", true), standby}}, "a"},
		"only copy":           {replication("a", voter("a", true)), "a"},
		"no running copy":     {nil, "a"},
	} {
		h := admin.StatePrimary{Primary: perigee.Primary{Node: "a", Standby: "b"}, Replication: c.replication}
		for _, id := range []perigee.NodeID{"a", "b", "c", "d"} {
			if why := removalObstacle("shop", h, id); (why != "") != strings.Contains(c.needed, string(id)) {
				t.Errorf("%s: remove %s: %q", name, id, why)
			}
			if got := canHandOver(c.replication, id); got != (name == "standby" && id == "a") {
				t.Errorf("%s: a drain of %s hands over: %t", name, id, got)
			}
		}
	}
}

// stateOverTime is an admin API that lists what the function returns at the time of each request.
type stateOverTime func() admin.State

func (list stateOverTime) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(list())
	return w.Result(), err
}

// The replicas of an empty cell are deleted as their nodes hear that it has retired. A node that has not heard yet
// lists them as lost.
func TestNodeRemovalWaitsForNewsOfRetiredCell(t *testing.T) {
	lost := admin.StatePrimary{Trouble: "it has lost its majority", Replication: &perigee.Replication{Replicas: []perigee.Replica{
		{Node: "a", Voter: true}, {Node: "b", Voter: true}, {Node: "c", Voter: true, Current: true},
	}}}
	onlyStandby := admin.StatePrimary{Replication: &perigee.Replication{Replicas: []perigee.Replica{{Node: "a", Voter: true}, {Node: "b"}}}}
	noCopy := admin.StatePrimary{Primary: perigee.Primary{Node: "a"}}
	noReport := admin.StatePrimary{Primary: perigee.Primary{Node: "b"}, Trouble: "no copy is known"}
	cell := func(h admin.StatePrimary) admin.State {
		return admin.State{Cells: map[string]admin.StateCell{"chat@3": {StatePrimary: h}}}
	}

	for name, c := range map[string]struct {
		first, later admin.State
		refused      bool
	}{
		"retired, one of three replicas is left": {first: cell(lost)},
		"retired, the standby is left":           {first: cell(onlyStandby)},
		"retired, no replica is left":            {first: cell(noCopy)},
		"lost":                                   {first: cell(lost), later: cell(lost), refused: true},
		"lost, and the last copy stops replying": {first: cell(lost), later: cell(noReport), refused: true},
		"a function is refused at once":          {first: admin.State{Primaries: map[string]admin.StatePrimary{"chat": lost}}, refused: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			api := stateOverTime(func() admin.State {
				if time.Since(began) < 2*time.Second {
					return c.first
				}
				return c.later
			})
			_, err := checkStateSurvives(t.Context(), &admin.UserClient{Client: admin.NewClient(api, "c")}, "a", nil, false)
			if (err != nil) != c.refused || (c.refused && !strings.Contains(err.Error(), lost.Trouble)) {
				t.Errorf("%s: got %v, want a refusal: %t", name, err, c.refused)
			}
		})
	}
}

// removedShop is an admin API without functions, which still has the state of shop.
type removedShop perigee.Replication

func (r removedShop) RoundTrip(req *http.Request) (*http.Response, error) {
	var reply any = []admin.FunctionStatus{}
	if req.URL.Path == "/v1/state" {
		reply = admin.State{Primaries: map[string]admin.StatePrimary{"shop": {Replication: (*perigee.Replication)(&r)}}}
	}
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(reply)
	return w.Result(), err
}

func TestDataOfRemovedFunctionStopsNodeRemovalBeforeTheDrain(t *testing.T) {
	primary, standby := perigee.Replica{Node: "a", Voter: true, Current: true}, perigee.Replica{Node: "b", Current: true}
	for _, replicas := range [][]perigee.Replica{{primary}, {primary, standby}} {
		p := &admin.UserClient{Client: admin.NewClient(removedShop{Primary: "a", Replicas: replicas}, "b")}
		if _, err := checkStateSurvives(t.Context(), p, "a", nil, true); err == nil || !strings.Contains(err.Error(), "perigee rm shop --data") {
			t.Errorf("removing the primary of %d replicas: %v", len(replicas), err)
		}
		if _, err := checkStateSurvives(t.Context(), p, "b", nil, true); err != nil {
			t.Errorf("removing another node than the primary of %d replicas: %v", len(replicas), err)
		}
	}
}

// A deposed primary reports its bucket as the primary's until it notices the failover.
func TestExportSelectsBucketOfNewPrimaryAfterFailover(t *testing.T) {
	buckets := []perigee.KeptStore{{Bucket: "carts", ID: "x", Node: "a", Role: kv.KeptPrimary}, {Bucket: "carts", ID: "x", Node: "b", Role: kv.KeptPrimary}}
	for _, id := range []string{"", "x"} {
		if k, _ := selectBucket(buckets, "b", "carts", id); k.Node != "b" {
			t.Errorf("id %q: exported from %q", id, k.Node)
		}
	}
}

func TestExportOfAmbiguousBucketIDAsksForNodeName(t *testing.T) {
	buckets := []perigee.KeptStore{
		{Bucket: "carts", Node: "a", ID: "old", Role: kv.KeptAside},
		{Bucket: "carts", Node: "b", ID: "old", Role: kv.KeptAside},
		{Bucket: "carts", Node: "c", ID: "new", Role: kv.KeptPrimary},
	}
	if _, _, err := narrowToNode(buckets, "carts", "old"); err == nil || !strings.Contains(err.Error(), "--id a/old") {
		t.Errorf("an ambiguous ID returned %v, want a hint to name the node", err)
	}
	for id, want := range map[string]string{"a/old": "a", "b/old": "b", "c/old": "", "c/": "", "new": "c", "": "c"} {
		candidates, plainID, err := narrowToNode(buckets, "carts", id)
		if k, _ := selectBucket(candidates, "c", "carts", plainID); err != nil || string(k.Node) != want {
			t.Errorf("--id %q selected node %q (%v), want %q", id, k.Node, err, want)
		}
	}
}

func TestRestingReadReplicaIsNotListedAsAFault(t *testing.T) {
	got := listReadReplicas(admin.StatePrimary{ReadReplicas: []perigee.ReadReplicaStatus{{Node: "a", Resting: true}, {Node: "b"}}})
	if !strings.Contains(got, "a (resting)") || !strings.Contains(got, "b (not current)") {
		t.Errorf("the list is %q", got)
	}
}
