package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/trigger/events"
	"github.com/perigee-edge/perigee/storage/sqldb/retention"
)

func TestEachStageOfAShortDiskStartsAnIncident(t *testing.T) {
	s := Snapshot{View: viewtest.New(perigee.Manifest{Name: "shop"}).View(), Now: time.Now()}
	var tracker events.ProblemTracker
	var cursor events.ProblemCursor

	const details = "the details"
	for i, beginStage := range []func(){
		func() { s.DiskSpace = details },
		func() { s.HistoryLosses = []retention.Loss{{Function: "shop", Store: details}} },
		func() { s.Disk = details },
	} {
		beginStage()
		for range 2 { // an incident starts once its problem has lasted
			s.Now = s.Now.Add(time.Minute)
			problems := slices.Concat(s.processProblems(nil), s.localWarnings())
			cursor = tracker.Step(cursor.Open, events.ProblemObservation{At: s.Now, Problems: problems})
		}
		if len(cursor.Pending) != 1 || !strings.Contains(cursor.Pending[0].Message, details) {
			t.Errorf("stage %d has the events %+v", i, cursor.Pending)
		}
	}
}

func TestShortDiskNamesOnlyFunctionsInScope(t *testing.T) {
	var s Snapshot
	s.DiskSpace = "little is free"
	s.DiskUsage = []DiskUse{{"shop-secret", "the data", 9 << 20}, {"secret", "any wording", 8 << 20}, {"shop", "the data", 7 << 20}}
	s.HistoryLosses = []retention.Loss{
		{Function: "other", Store: "the class secret of other@3"},
		{Function: "other", Store: "secret, in other words"},
		{Function: "shop", Store: "the class Room of shop@2"},
	}

	status := admin.Status{Health: admin.Health{Problems: s.diskSpaceWarnings()}}
	RestrictToScope(&status, func(function string) bool { return function == "shop" })
	if got := fmt.Sprint(status.Problems); strings.Contains(got, "secret") || strings.Count(got, "of shop") != 2 || len(status.Problems) != 2 {
		t.Errorf("a key for shop sees %q", got)
	}
}

func TestShortDiskNamesItsLargestUses(t *testing.T) {
	var s Snapshot
	s.Self.ID, s.DiskSpace = "fra-1", "little is free"
	s.DiskUsage = []DiskUse{{"", "compiled code", 2 << 20}, {"shop", "the data", 7 << 20}, {"shop", "the history", 100}}

	const want = "on the disk of fra-1, little is free; most space is taken by the data of shop (7 MiB), compiled code (2 MiB)"
	if got := s.diskSpaceWarnings()[0].Message; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
