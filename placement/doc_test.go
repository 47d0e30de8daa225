package placement

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pelletier/go-toml/v2"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// obeyed lists the policy's keys in the order of the manual.
var obeyed = []string{"residency", "pin", "pin_exempt", "forbid", "callers", "prefer", "near", "warm", "survive", "max", "on_unsatisfiable"}

const guide, reasonsPage = "docs/deploy/placement.md", "docs/reference/routing-reasons.md"

func manual(t *testing.T, page string) string {
	t.Helper()
	b, err := os.ReadFile("../" + page)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// section returns the part of the manual from one heading to the next of the same depth or less.
func section(t *testing.T, doc, heading string) string {
	t.Helper()
	_, rest, ok := strings.Cut(doc, "\n"+heading)
	if !ok {
		t.Fatalf("the page has no heading %q", heading)
	}
	level := strings.IndexByte(heading, ' ')
	for i, line := range strings.Split(rest, "\n") {
		if n := len(line) - len(strings.TrimLeft(line, "#")); i > 0 && n > 0 && n <= level {
			rest, _, _ = strings.Cut(rest, "\n"+line+"\n")
			break
		}
	}
	return rest
}

func TestPlacementDocExplainsEveryPolicyKey(t *testing.T) {
	keys := section(t, manual(t, guide), "## The keys")
	policy := reflect.TypeFor[perigee.Policy]()
	seen := 0
	for i := range policy.NumField() {
		key := policy.Field(i).Tag.Get("toml")
		seen++
		part := section(t, keys, "### `"+key+"`")
		if !strings.Contains(part, "```toml") || !strings.Contains(part, key+" ") {
			t.Errorf("docs/deploy/placement.md has no example of %s", key)
		}
	}
	if seen != len(obeyed) {
		t.Errorf("obeyed names %d keys, Policy has %d of them", len(obeyed), seen)
	}
}

// decode reads a manifest strictly and checks its policy.
func decode(t *testing.T, name string, b []byte) perigee.Manifest {
	t.Helper()
	var m perigee.Manifest
	dec := toml.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&m); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	if bundle.ResolvePolicy(&m.Placement, nil) {
		t.Errorf("%s: a new function cannot have this residency", name)
	}
	if err := Check(m.Name, &m.Placement, perigee.BuiltinRegions()); err != nil {
		t.Errorf("%s: %v", name, err)
	}
	return m
}

func TestPlacementDocExamplesAreValidPolicies(t *testing.T) {
	blocks := strings.Split(manual(t, guide), "```toml\n")[1:]
	if len(blocks) != len(obeyed)+1 { // one for each key, and the opening example
		t.Errorf("%d examples, %d keys", len(blocks), len(obeyed))
	}
	for _, b := range blocks {
		text, _, _ := strings.Cut(b, "```")
		decode(t, text, []byte(text))
	}
}

func TestEveryPolicyKeyHasExampleManifest(t *testing.T) {
	files, err := filepath.Glob("../examples/placement/*.toml")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		key := strings.TrimSuffix(filepath.Base(file), ".toml")
		names = append(names, key)
		m := decode(t, file, b)
		if m.Name == "" || m.Wasm == "" || !bytes.HasPrefix(b, []byte("# "+key+": ")) || !bytes.Contains(b, []byte("\n"+key+" = ")) {
			t.Errorf("%s is no example of %s", file, key)
		}
	}
	want := slices.Sorted(slices.Values(obeyed))
	if !slices.Equal(names, want) {
		t.Errorf("examples/placement has %q, the keys are %q", names, want)
	}
}

// The messages that the manual quotes must be the ones that users see.
func TestPlacementDocQuotesActualMessages(t *testing.T) {
	doc := manual(t, guide)
	causes, said := map[Cause]bool{}, map[string]bool{}
	for _, tt := range []struct {
		nodes  []string
		policy perigee.Policy
		steer  Steer
		tried  perigee.NodeID
	}{
		{nodes: []string{"syd-1 warm", "wdc-1 warm"}, policy: perigee.Policy{Residency: []string{"eu"}}},
		{nodes: []string{"fra-1 warm dead", "wdc-2", "wdc-1 draining"}, policy: perigee.Policy{Pin: []string{"fra"}}},
		{nodes: []string{"fra-1 warm", "fra-2 draining", "wdc-1"}, policy: perigee.Policy{Pin: []string{"fra"}}, tried: "fra-1"},
		{nodes: []string{"fra-1 dead warm", "wdc-1"}},
		{nodes: []string{"fra-1 warm", "syd-1"}, policy: perigee.Policy{Pin: []string{"fra"}}, steer: Steer{SteerForce, "syd"}},
		{nodes: []string{"fra-1 warm"}, steer: Steer{SteerForce, "atlantis"}},
		{nodes: []string{"wdc-1 warm"}, steer: Steer{SteerForce, "syd"}},
	} {
		d := Demand{Function: function(tt.policy), Entry: "wdc-1", Steer: tt.steer, Tried: map[perigee.NodeID]bool{tt.tried: true}}
		r := Route(d, cluster(t, tt.nodes...), measured(map[perigee.NodeID]float64{"wdc-2": 0.4, "syd-1": 214, "fra-1": 91, "fra-2": 92}), noon, 0).Refusal
		if r == nil {
			t.Fatalf("%v: nobody is refused", tt.nodes)
		}
		causes[r.Cause], said[r.Detail] = true, true
	}
	if all := declaredConstants(t, "Cause"); len(causes) != len(all) {
		t.Errorf("refusals for %v; the causes are %v", causes, all)
	}

	p := planOf(cluster(t, "ams-1", "ams-2", "fra-1 dead", "fra-2", "wdc-1"), perigee.Policy{Pin: []string{"fra", "ams"}, Warm: map[string]int{"fra": 1}})
	if table := strings.ReplaceAll(texts(p), ": ", "  "); !strings.Contains(strings.ReplaceAll(doc, ": ", "  "), table) {
		t.Errorf("docs/deploy/placement.md does not quote the plan\n%s", table)
	}
	for _, p := range []Plan{
		planOf(cluster(t, "fra-1", "ams-1 dead"), perigee.Policy{Pin: []string{"fra", "ams"}}),
		planOf(cluster(t, "fra-1"), perigee.Policy{Warm: map[string]int{"fra": 2}}),
	} {
		said[p.Unsatisfied[0]] = true
	}
	quotes := regexp.MustCompile("(?s)```text\n(.*?)\n```").FindAllStringSubmatch(section(t, manual(t, reasonsPage), "## Placement errors"), -1)
	if len(quotes) == 0 {
		t.Error("docs/reference/routing-reasons.md quotes no refusal")
	}
	for _, q := range quotes {
		if !said[q[1]] {
			t.Errorf("docs/reference/routing-reasons.md quotes what nobody says: %s", q[1])
		}
	}
}
