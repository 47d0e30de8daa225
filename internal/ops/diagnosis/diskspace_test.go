package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/ops/problemevent"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestEachStageOfAShortDiskStartsAnIncident(t *testing.T) {
	s := Snapshot{View: viewtest.New(perigee.Manifest{Name: "shop"}).View(), Now: time.Now()}
	var tracker problemevent.Tracker
	var cursor problemevent.Cursor

	for i, stage := range []*string{&s.DiskSpace, &s.HistoryLosses, &s.Disk} {
		*stage = "the details"
		for range 2 { // an incident starts once its problem has lasted
			s.Now = s.Now.Add(time.Minute)
			problems := slices.Concat(s.processProblems(nil), s.localWarnings())
			cursor = tracker.Step(cursor.Open, problemevent.Observation{At: s.Now, Problems: problems})
		}
		if len(cursor.Pending) != 1 || !strings.Contains(cursor.Pending[0].Message, *stage) {
			t.Errorf("stage %d has the events %+v", i, cursor.Pending)
		}
	}
}

func TestShortDiskNamesOnlyFunctionsInScope(t *testing.T) {
	var s Snapshot
	s.DiskSpace = "the data of shop-secret (9 MiB), the history of secret (8 MiB), the data of shop (7 MiB)"
	s.HistoryLosses = "the class secret of other@3, and the database secret of other, and the class Room of shop@2"

	status := admin.Status{Health: admin.Health{Problems: s.diskSpaceWarnings()}}
	RestrictToScope(&status, func(function string) bool { return function == "shop" })
	if got := strings.Join(messages(status.Problems), "; "); strings.Contains(got, "secret") || strings.Count(got, "of shop") != 2 {
		t.Errorf("a key for shop sees %q", got)
	}
}
