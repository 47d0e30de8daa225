package group

import (
	"errors"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
)

func TestErasureSurveyNamesEveryPlaceThatIsNotDone(t *testing.T) {
	euCell := Key{"shop", uint16(objectid.EU)*perigee.CellsPerJurisdiction + 1}.String()
	survey := erasureSurvey{jurisdiction: objectid.EU, deleted: map[string]uint64{}}
	expect := func(first, second copyErasure, wantRunning ...string) {
		t.Helper()
		first.Group, second.Group = euCell, euCell
		running, stuck := survey.judge(map[perigee.NodeID]nodeErasure{
			"a": {Copies: []copyErasure{first, {Group: "shop@1", Applied: 9, Remains: true}}},
			"b": {Copies: []copyErasure{second}, Unused: []unusedCopy{{Group: "shop", ID: "x"}, {Group: "shop@1", ID: "y"}}},
			"c": {err: errors.New("down")},
		})
		got, want := append(stuck, running...), append([]string{"`perigee state discard shop b/x`", "node c does not answer"}, wantRunning...)
		if len(got) != len(want) {
			t.Fatalf("got %q, want %q", got, want)
		}
		for i := range want {
			if !strings.Contains(got[i], want[i]) {
				t.Errorf("got %q, want %q", got[i], want[i])
			}
		}
	}

	// The follower has not heard of the deletion, so it has nothing to erase yet.
	expect(copyErasure{Applied: 10, Erased: 10, Remains: true}, copyErasure{Applied: 8, Erased: 8}, "a is still deleting", "b has yet to erase")
	expect(copyErasure{Applied: 12, Erased: 12}, copyErasure{Applied: 12, Erased: 11}, "b has yet to erase")
	// Other tenants are being erased by now.
	expect(copyErasure{Applied: 20, Erased: 15, Remains: true}, copyErasure{Applied: 20, Erased: 12})
}
