package worker

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

func TestFunctionsVariablesOverrideThoseOfItsImage(t *testing.T) {
	m := &perigee.Manifest{Container: &perigee.Container{}}
	image := bundle.Process{Port: 3000, Env: []string{"MODE=debug", "OPTIONS=a=b", "PORT=80"}}
	got := containerEnv(m, image, map[string]string{"MODE": "production"})
	if want := []string{"MODE=production", "OPTIONS=a=b", "PORT=3000"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFailedDownloadOfUnplannedContainerIsNotReported(t *testing.T) {
	s := newSingle(t)
	p := s.pack("box", []byte("\x00asm\x01\x00\x00\x00"), perigee.Policy{Pin: []string{"syd"}})
	p.Manifest.Container = &perigee.Container{Image: "oci:base"}
	rev := s.declare(p)
	s.rep.backoffs[rev.ID] = retryBackoff{err: errors.New("no answer")}
	if got := s.rep.ContainerFailures(); len(got) > 0 {
		t.Errorf("a node without the bundle reports %v", got)
	}
	if err := s.store.Put(t.Context(), rev.Bundle, p.Archive.Size, p.Archive.Open()); err != nil {
		t.Fatal(err)
	}
	if got := s.rep.ContainerFailures(); len(got) != 1 {
		t.Errorf("a node with the bundle reports %v, want one failure", got)
	}
}

func TestFailedLoadOnAnAdvanceReplicaIsReportedOnlyIfThatIsPlanned(t *testing.T) {
	s := newSingle(t)
	view := *s.Gossip.View()
	self := *view.Observed.Nodes[s.rep.cfg.Self().ID]
	self.Containers = perigee.ContainerSupport{Arch: "amd64", Workerd: "1"}

	observed := *view.Observed
	observed.Nodes = map[perigee.NodeID]*perigee.Peer{self.ID: &self}
	for _, region := range []perigee.Region{"syd", "wdc", "sin", "lon"} {
		peer := self
		peer.ID, peer.Region = perigee.NodeID(region+"-1"), region
		observed.Nodes[peer.ID] = &peer
	}

	// The names decide which nodes a function is planned on.
	functions := map[string]*perigee.Function{}
	for i := range 50 {
		m := perigee.Manifest{Name: fmt.Sprint("app-", i), Source: "app.js", Runtime: "v8"}
		if i == 0 { // this node is its second replica, which only stores it
			m.Placement = perigee.Policy{Pin: []string{"syd", string(self.Region)}, Warm: map[string]int{"syd": 1}}
		}
		rev := &perigee.Revision{ID: perigee.RevisionID(m.Name), Manifest: m, Size: perigee.KiB}
		functions[m.Name] = &perigee.Function{Name: m.Name, Live: rev}
		s.rep.backoffs[rev.ID] = retryBackoff{err: errors.New("workerd does not start")}
	}
	view.Observed = &observed
	view.Desired = perigee.NewDesired(perigee.Desired{Regions: view.Desired.Regions, Functions: functions})

	failures, plans := s.rep.containerFailuresAt(&view), s.rep.cfg.Plans.At(&view)
	seen := map[bool]bool{}
	for name, fn := range functions {
		if !s.rep.isAdvanceReplica(plans, fn) {
			continue
		}
		isPlanned := Wanted(plans.Plan(fn), self.ID) > perigee.Absent
		seen[isPlanned] = true
		if got := slices.ContainsFunc(failures, func(f ContainerFailure) bool { return f.Function == name }); got != isPlanned {
			t.Errorf("%s: reported: %t, planned: %t", name, got, isPlanned)
		}
	}
	if len(seen) != 2 {
		t.Errorf("the advance replicas cover only %v", seen)
	}
}
