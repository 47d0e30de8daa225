package diagnosis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
)

// threeReplicas returns a survey in which nodes a, b and c have a replica of each function, and a is the primary.
func threeReplicas(functions ...string) *StateSurvey {
	s := &StateSurvey{
		View: &perigee.View{
			Desired:  &perigee.Desired{Primaries: map[string][]*perigee.Primary{}, Functions: map[string]*perigee.Function{}, Revoked: map[perigee.NodeID]bool{}, Regions: perigee.BuiltinRegions()},
			Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
		},
		Reports: map[perigee.NodeID]group.Report{}, Silent: map[perigee.NodeID]bool{},
	}
	members := []perigee.Replica{{Node: "a", Voter: true, Current: true}, {Node: "b", Voter: true, Current: true}, {Node: "c", Voter: true, Current: true}}
	for _, m := range members {
		s.View.Observed.Nodes[m.Node] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: m.Node, Region: "fra"}, State: perigee.NodeAlive}
		s.Reports[m.Node] = group.Report{Functions: map[string]group.LocalReplica{}}
		for _, name := range functions {
			s.View.Desired.Functions[name] = &perigee.Function{Name: name, Live: &perigee.Revision{}}
			s.View.Desired.Primaries[name] = []*perigee.Primary{{Node: "a", Standby: "b", Number: 1 << 50}}
			r := group.LocalReplica{Group: 1, Term: 1, Applied: 5, Members: members, Leader: "a"}
			if m.Node == "a" {
				r.Replication = &perigee.Replication{Guarantee: perigee.GuaranteeMajority, Primary: "a", Replicas: members}
			}
			s.Reports[m.Node].Functions[name] = r
		}
	}
	return s
}

func (s *StateSurvey) kill(ids ...perigee.NodeID) {
	for _, id := range ids {
		delete(s.Reports, id)
		s.Silent[id], s.View.Observed.Nodes[id].State = true, perigee.NodeDead
	}
}

func (s *StateSurvey) alter(id perigee.NodeID, change func(*group.LocalReplica)) {
	r := s.ReplicaOn(id, "shop")
	change(&r)
	s.Reports[id].Functions["shop"] = r
}

func TestStorageReplicaFailuresAreReportedWithCauseAndRemedy(t *testing.T) {
	leaderless := func(r *group.LocalReplica) { r.Leader, r.Leaderless, r.Warning = "", true, "run promote" }
	for name, c := range map[string]struct {
		fault   func(*StateSurvey)
		warning string         // the only one; "" = none
		promote perigee.NodeID // "" = no promotion is attempted
	}{
		"healthy":  {fault: func(*StateSurvey) {}},
		"election": {func(s *StateSurvey) { s.kill("a"); s.alter("c", func(r *group.LocalReplica) { r.Applied++ }) }, "needs no action", "c"},
		"copy that does not fit": {fault: func(s *StateSurvey) {
			s.alter("a", func(r *group.LocalReplica) { r.NoRoom = []group.NoRoom{{Node: "c", Need: 200 << 20, Room: 156 << 20}} })
		}, warning: "shop is not copied to c, because it needs up to 200 MiB, but the disk of c has room for 156 MiB"},
		"replica cut off": {func(s *StateSurvey) { s.alter("c", leaderless) }, "on c does not reach the primary a", ""},
		"lost majority":   {func(s *StateSurvey) { s.kill("a", "b"); s.alter("c", leaderless) }, "it has lost its majority: a is down and b is down, so only 1 of its 3 replicas is working: start a or b; if that is impossible, continue from the copy on c", "c"},
		"old copy of a disk": {func(s *StateSurvey) {
			s.kill("a")
			s.alter("b", func(r *group.LocalReplica) { leaderless(r); r.Abstains, r.Applied = true, 1 })
			s.alter("c", leaderless)
		}, "a is down and b was started from an old copy of its disk, so only 1 of its 3 replicas is working: start a;", "c"},
		"repaired replica": {fault: func(s *StateSurvey) {
			s.Reports["b"] = group.Report{Functions: s.Reports["b"].Functions, Repairs: []replica.Repair{{Name: "shop", At: time.Now(), Damage: "the database is damaged"}}}
		}, warning: "because the database is damaged: check that node's disk"},
		"primary that has not noticed its lost majority": {func(s *StateSurvey) { s.kill("b", "c") }, "continue from the copy on a", "a"},
		"primary and standby removed": {func(s *StateSurvey) {
			s.kill("a", "b")
			s.View.Desired.Revoked = map[perigee.NodeID]bool{"a": true, "b": true}
		}, "a was removed and b was removed, so only 1 of its 3 replicas is working: continue from the copy on c", "c"},
		"overloaded": {func(s *StateSurvey) {
			s.kill("a", "b")
			s.View.Observed.Nodes["b"].State = perigee.NodeAlive
		}, "b did not respond in time", ""},
		"all down": {func(s *StateSurvey) { s.kill("a", "b", "c") }, "its primary a is down: start a; no other replica is up", ""},
		"damaged replica": {func(s *StateSurvey) {
			s.alter("b", func(r *group.LocalReplica) { r.Damaged, r.Faulty, r.Warning = true, true, "run promote" })
		}, "on b is damaged and will be copied again", ""},
	} {
		s := threeReplicas("shop")
		c.fault(s)
		if got := messages(s.warnings(time.Now())); len(got) != min(len(c.warning), 1) || !strings.Contains(strings.Join(got, ""), c.warning) {
			t.Errorf("%s: warnings %q, want %q", name, got, c.warning)
		}
		if at, needed, err := s.ChoosePromotion("shop", s.Primary("shop"), "", false); needed != (c.promote != "") || (needed && at != c.promote) {
			t.Errorf("%s: promote %q, %v, %v; want %q", name, at, needed, err, c.promote)
		}
		if lost, _ := s.Lost("shop"); lost {
			t.Errorf("%s: a backup may replace the state", name)
		}
	}
}

func TestStateProblemOfManyFunctionsGivesOneWarning(t *testing.T) {
	var functions []string
	for i := range 300 {
		functions = append(functions, fmt.Sprintf("f%03d", i))
	}
	s := threeReplicas(functions...)
	s.kill("a", "b")
	if got := messages(s.warnings(time.Now())); len(got) != 1 || !strings.Contains(got[0], "state of f000, f001, f002 and 297 more is") || !strings.Contains(got[0], "promote FUNCTION") {
		t.Errorf("%q", got)
	}
}

func TestTwoStatePrimariesAreReportedAsCritical(t *testing.T) {
	s := threeReplicas("shop")
	s.alter("c", func(r *group.LocalReplica) { r.Replication = s.ReplicaOn("a", "shop").Replication })
	if got := s.ForkProblems(""); got != nil {
		t.Errorf("a deposed leader counts as a primary: %v", got)
	}
	s.alter("c", func(r *group.LocalReplica) { r.Members = []perigee.Replica{{Node: "c", Voter: true}} })
	if h := admin.NewHealth(s.warnings(time.Now())); h.Verdict != admin.VerdictCritical || h.Summary != "the state of shop has two primaries" {
		t.Errorf("%+v", h)
	}
	for _, at := range []perigee.NodeID{"a", "c"} {
		if chosen, needed, err := s.ChoosePromotion("shop", s.Primary("shop"), at, true); chosen != at || !needed || err != nil {
			t.Errorf("--at %s --force: %s, %v, %v", at, chosen, needed, err)
		}
	}
}

func TestStatusIsCriticalIfFailoverLeftWritesOnlyOnOldPrimary(t *testing.T) {
	for note, want := range map[replica.Note]admin.Verdict{
		{}:                                     admin.VerdictDegraded,
		{Group: 7, LastWrite: 5}:               admin.VerdictDegraded, // the promoted copy had that write
		{Group: 7, LastWrite: 6}:               admin.VerdictCritical,
		{Group: 8, LastWrite: 2}:               admin.VerdictCritical,
		{Group: 7, Forked: true}:               admin.VerdictDegraded,
		{Group: 7, LastWrite: 2, Forked: true}: admin.VerdictCritical,
	} {
		s := threeReplicas("shop")
		s.alter("a", func(r *group.LocalReplica) { r.Origin = replica.Origin{Group: 7, Index: 5} })
		s.Reports["c"] = group.Report{Functions: s.Reports["c"].Functions, SetAside: []group.AsideCopy{{Function: "shop", ID: "x", Note: note}}}
		if h := admin.NewHealth(s.warnings(time.Now())); h.Verdict != want || !strings.Contains(h.Problems[0].Message, "perigee state discard shop c/x") {
			t.Errorf("%+v: %+v", note, h)
		}
	}
}

func TestStateOutageWarningGivesAgeOfSurvivingCopy(t *testing.T) {
	s := threeReplicas("shop")
	s.kill("a", "b")
	s.alter("c", func(r *group.LocalReplica) { r.Confirmed = time.Now().Add(-time.Hour) })
	if got := strings.Join(messages(s.warnings(time.Now())), ""); !strings.Contains(got, "the copy on c was last known to be up to date 1h") {
		t.Error(got)
	}
}

func TestStatusSuggestsAutomaticMovesOnlyForPrimariesOfEarlierReleases(t *testing.T) {
	s := threeReplicas("shop")
	s.View.Desired.Functions["shop"].Live.Manifest.State = map[string]perigee.Bucket{"carts": {}}
	for chooser, want := range map[string]int{"": 0, "auto": 0, "operator": 0, "unknown": 1} {
		s.ReplicaOn("a", "shop").Replication.Chooser = chooser
		got := s.placementHints()
		if len(got) != want || (want > 0 && (got[0].Severity != admin.SeverityInfo || !strings.Contains(got[0].Message, "`perigee state move shop --auto`"))) {
			t.Errorf("chosen by %q: %+v", chooser, got)
		}
	}
}

func TestReadReplicaIsListedButDoesNotCountAsACopy(t *testing.T) {
	s := threeReplicas("shop")
	s.View.Desired.Functions["shop"].Live.Manifest.State = map[string]perigee.Bucket{"carts": {}}
	s.View.Observed.Nodes["d"] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "d", Region: "syd"}, State: perigee.NodeAlive}
	s.Reports["d"] = group.Report{ReadReplicas: map[string]group.ReadReplica{"shop": {Node: "d", Problem: "the disk is full"}}}
	if h := s.Primary("shop"); len(h.ReadReplicas) != 1 || len(h.Replication.Replicas) != 3 || h.Standby == "d" {
		t.Errorf("%+v", h)
	}
	if got := s.placementHints(); len(got) != 1 || got[0].Kind != admin.ProblemReadReplica || !strings.Contains(got[0].Message, "the disk is full") {
		t.Errorf("%+v", got)
	}
	if s.kill("a", "b", "c"); s.IntactCopy("shop") != "" {
		t.Error("the read replica would be promoted")
	}
}
