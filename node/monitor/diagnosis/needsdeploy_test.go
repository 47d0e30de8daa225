package diagnosis

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/exposure"
	"github.com/perigee-edge/perigee/node/admin"
)

// namedForDeploy returns the functions that the status tells to write a line and deploy again.
func namedForDeploy(line string, manifests ...perigee.Manifest) (names []string) {
	s := Snapshot{View: viewOfManifests(manifests...)}
	for _, p := range s.needsDeployWarnings() {
		if p.Kind == admin.ProblemNeedsDeploy && strings.Contains(p.Message, line) && strings.Contains(p.Message, p.Subject.Function) {
			names = append(names, p.Subject.Function)
		}
	}
	return names
}

func TestStatusNamesTheFunctionsWithOlderDefaults(t *testing.T) {
	got := namedForDeploy(`compatibility = "0.10"`,
		perigee.Manifest{Name: "blog", Compatibility: "0.9"},
		perigee.Manifest{Name: "mail"},
		perigee.Manifest{Name: "shop", Compatibility: "0.10"},
	)
	if !slices.Equal(got, []string{"blog", "mail"}) {
		t.Errorf("got %v", got)
	}
}

func TestStatusNamesTheFunctionsWhoseJobsMayBeOpen(t *testing.T) {
	on := []perigee.Trigger{{Cron: "@daily"}}
	got := namedForDeploy("private = true",
		perigee.Manifest{Name: "closed", On: on, Jobs: &perigee.Jobs{}},
		perigee.Manifest{Name: "open", On: on},
		perigee.Manifest{Name: "private", On: on, Private: true},
	)
	if !slices.Equal(got, []string{"open"}) {
		t.Errorf("got %v", got)
	}
}

func TestStatusNamesTheFunctionsWhoseTimeZoneIsIgnored(t *testing.T) {
	tokyo := map[string]string{"TZ": "Asia/Tokyo"}
	got := namedForDeploy("adopt.time_zone",
		perigee.Manifest{Name: "bookings", Env: tokyo},
		perigee.Manifest{Name: "container", Env: tokyo, Container: &perigee.Container{}},
		perigee.Manifest{Name: "declined", Env: tokyo, Adopt: map[string]bool{perigee.AdoptTimeZone: false}},
		perigee.Manifest{Name: "universal", Env: map[string]string{"TZ": "UTC"}},
	)
	if !slices.Equal(got, []string{"bookings"}) {
		t.Errorf("got %v", got)
	}
}

func TestStatusNamesTheWorkflowsWhoseReplaysKeepNoOrder(t *testing.T) {
	own := map[string]perigee.Workflow{"order": {Class: "Order"}}
	got := namedForDeploy("has a Workflow",
		perigee.Manifest{Name: "blog", Workflows: own},
		perigee.Manifest{Name: "mail", Workflows: map[string]perigee.Workflow{"order": {Function: "blog"}}},
		perigee.Manifest{Name: "shop", Workflows: own, OrderedSteps: true},
	)
	if !slices.Equal(got, []string{"blog"}) {
		t.Errorf("got %v", got)
	}
}

func TestStatusNamesARepeatedStartupUntilABuildHasExaminedIt(t *testing.T) {
	s := Snapshot{View: viewOfManifests(
		perigee.Manifest{Name: "chosen", Source: "app.js", ExpectsMemory: new(false)},
		perigee.Manifest{Name: "offline", Source: "app.js"},
		perigee.Manifest{Name: "shop", Source: "app.js"},
	)}
	s.RepeatedStartups = map[perigee.RevisionID]bool{}
	for name, fn := range s.View.Desired.Functions {
		fn.Live.ID = perigee.RevisionID(name)
		s.RepeatedStartups[fn.Live.ID] = name != "offline"
	}

	got := s.deployWarnings(replicaDeployReasons)
	if len(got) != 1 || got[0].Subject.Function != "shop" || !strings.Contains(got[0].Message, `isolation = "server"`) {
		t.Errorf("got %v", got)
	}
}

func TestStatusNamesTheExposedFunctionsThatVisitorsReach(t *testing.T) {
	all := exposure.Signs{DjangoDebug: true, RateLimit: true, PlatformAuth: true}
	limited := exposure.Signs{RateLimit: true}
	for name, c := range map[string]struct {
		manifest perigee.Manifest
		signs    exposure.Signs
		nodes    []perigee.NodeID
		want     int
	}{
		"public":       {perigee.Manifest{}, all, []perigee.NodeID{"a", "b"}, 3},
		"checked":      {perigee.Manifest{}, exposure.Signs{}, []perigee.NodeID{"a", "b"}, 0},
		"private":      {perigee.Manifest{Private: true}, all, []perigee.NodeID{"a", "b"}, 0},
		"password":     {perigee.Manifest{PasswordSecret: "P"}, all, []perigee.NodeID{"a", "b"}, 0},
		"no steering":  {perigee.Manifest{Steer: "off"}, limited, []perigee.NodeID{"a", "b"}, 0},
		"one instance": {perigee.Manifest{Isolation: "single"}, limited, []perigee.NodeID{"a", "b"}, 0},
		"one node":     {perigee.Manifest{}, limited, []perigee.NodeID{"a"}, 0},
	} {
		c.manifest.Name = "shop"
		s := Snapshot{View: viewOfManifests(c.manifest)}
		s.View.Observed = &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}
		for _, id := range c.nodes {
			s.View.Observed.Nodes[id] = &perigee.Peer{}
		}
		s.Exposures = map[perigee.RevisionID]exposure.Signs{s.View.Desired.Functions["shop"].Live.ID: c.signs}

		if got := s.deployWarnings(replicaDeployReasons); len(got) != c.want {
			t.Errorf("%s: got %v, want %d warnings", name, got, c.want)
		}
	}
}
