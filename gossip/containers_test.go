package gossip

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Records without the permission are stored and have no effect, so that the set stays equal to that of an earlier release.
func TestOnlyAKeyWithThePermissionMakesAContainerRun(t *testing.T) {
	w := newWorld(t)
	base := slices.Concat(
		w.person("native", record.TokenDeploy, record.Scope{Containers: true}),
		w.person("plain", record.TokenDeploy, record.Scope{}),
		w.person("placer", record.TokenDeploy, record.Scope{PlacementOnly: true}),
	)
	container := &record.Revision{Manifest: manifest("f"), Bundle: perigee.Digest{1}}
	container.Manifest.Container = &perigee.Container{Image: "oci:base"}
	image := w.sign("native", nil, container)
	module := w.sign("plain", nil, &record.Revision{Manifest: manifest("f"), Bundle: perigee.Digest{2}})
	toImage := &record.Pointer{Function: "f", Revision: record.ID(image)}
	live := w.sign("native", nil, toImage)
	base = append(base, image, module, live)

	head := []perigee.Digest{record.ID(live)}
	split := &record.Split{Revision: record.ID(image), Settings: perigee.SplitSettings{Percent: 50}}
	if err := split.Settings.Check(); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		raw  []byte
		want Rule
	}{
		"a revision with the permission": {w.sign("native", nil, container), ""},
		"a revision without it":          {w.sign("plain", nil, container), RuleScope},
		"a promotion without it":         {w.sign("plain", head, toImage), RuleScope},
		"a move by a placement key":      {w.sign("placer", head, &record.Pointer{Function: "f", Revision: record.ID(image), Placement: &perigee.Policy{Max: 1}}), ""},
		"a split from a module":          {w.sign("plain", head, &record.Pointer{Function: "f", Revision: record.ID(module), Split: split}), ""},
	} {
		s, f := w.fold(append(slices.Clone(base), c.raw)...)
		if got := ruleOf(s, f, c.raw, w); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if f.desired.Functions["f"].Split != nil {
			t.Errorf("%s: the container is the candidate of a split", name)
		}
	}
}

func TestV8NeedsThePermissionForContainersAlsoInASplit(t *testing.T) {
	w := newWorld(t)
	base := slices.Concat(
		w.person("native", record.TokenDeploy, record.Scope{Containers: true}),
		w.person("plain", record.TokenDeploy, record.Scope{}),
	)
	onV8 := &record.Revision{Manifest: manifest("f"), Bundle: perigee.Digest{1}}
	onV8.Manifest.Runtime = "v8"
	candidate := w.sign("native", nil, onV8)
	module := w.sign("plain", nil, &record.Revision{Manifest: manifest("f"), Bundle: perigee.Digest{2}})
	split := &record.Split{Revision: record.ID(candidate), Settings: perigee.SplitSettings{Percent: 50}}

	for key, want := range map[string]bool{"native": true, "plain": false} {
		revision := w.sign(key, nil, onV8)
		pointer := w.sign(key, nil, &record.Pointer{Function: "f", Revision: record.ID(module), Split: split})
		s, f := w.fold(append(slices.Clone(base), candidate, module, revision, pointer)...)

		deploys, splits := ruleOf(s, f, revision, w) == "", f.desired.Functions["f"].Split != nil
		if deploys != want || splits != want {
			t.Errorf("the %s key: deploys %v, splits %v", key, deploys, splits)
		}
	}
}
