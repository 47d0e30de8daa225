package defaults

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/test/gendoc"
)

func TestManualListsEveryChangedDefault(t *testing.T) {
	text := "\n| Release | From this release | Before |\n|---|---|---|\n"
	for _, c := range table {
		if err := Check(c.Release); err != nil {
			t.Errorf("%s: %v", c.Now, err)
		}
		text += fmt.Sprintf("| %s | %s. | %s. |\n", c.Release, c.Now, c.Before)
	}
	gendoc.Check(t, "../../../docs/deploy/compatibility.md", text)
}

func TestCurrentIsThisRelease(t *testing.T) {
	if !strings.HasPrefix(perigee.Version, Current+".") || NewestAt(feature.Level) != Current {
		t.Errorf("add version %s with level %d to releases, and make it Current", perigee.Version, feature.Level)
	}
}

func TestChangeAppliesFromItsRelease(t *testing.T) {
	in04, in05 := Change{Release: "0.4"}, Change{Release: "0.5"}
	for name, want := range map[string][2]bool{"0.3": {}, "": {true, false}, "0.4": {true, false}, "0.5": {true, true}, "0.100": {true, true}} {
		m := &perigee.Manifest{Compatibility: name}
		if got := [2]bool{in04.AppliesTo(m), in05.AppliesTo(m)}; got != want {
			t.Errorf("%q: got %v, want %v", name, got, want)
		}
	}
}

func TestOnlyNoticeableChangesAreListed(t *testing.T) {
	m := &perigee.Manifest{Source: "app.py"}
	if got := Between(m, "0.3", "0.4"); !slices.Equal(got, []*Change{RoutesFollowData, ProcfileRelease, Psycopg2Refused}) {
		t.Errorf("got %v", got)
	}
	if got := Between(m, "0.4", "0.4"); len(got) > 0 {
		t.Errorf("got %v within one release", got)
	}
}
