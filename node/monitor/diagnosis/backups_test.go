package diagnosis

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestBackupIsReportedOnlyIfBehindOrPartial(t *testing.T) {
	behind := func(lag time.Duration, failure string) admin.BackupStatus {
		f := admin.BackupFunction{Function: "shop", BackupProgress: admin.BackupProgress{Complete: true, Lag: perigee.Duration(lag), Error: failure}}
		return admin.BackupStatus{Destinations: []admin.BackupDestination{{Service: "vault", Functions: []admin.BackupFunction{f}}}}
	}
	for _, c := range []struct {
		status admin.BackupStatus
		want   string
	}{
		{admin.BackupStatus{}, ""},
		{behind(30*time.Second, ""), ""},
		{behind(time.Second, "denied"), ""},
		{behind(30*time.Second, "denied"), "warning: the backup of shop to vault is 30s behind: denied"},
		{behind(2*time.Minute, ""), "warning: the backup of shop to vault is 2m0s behind"},
		{admin.BackupStatus{Uncovered: []string{"shop"}}, "warning: continuous backup omits the code and state of shop"},
		{admin.BackupStatus{External: []string{"shop/media"}}, "info: continuous backup omits the blob store media of shop"},
		{admin.BackupStatus{Suspended: []string{"vault"}}, "warning: continuous backup to vault has been off"},
	} {
		got := ""
		for _, p := range BackupProblems(c.status) {
			got += string(p.Severity) + ": " + p.Message
		}
		if !strings.HasPrefix(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%+v gives %q, want %q", c.status, got, c.want)
		}
	}
}

func TestEachHistoryAndRivalEpochIsOneProblem(t *testing.T) {
	forks := []admin.BackupFork{{History: 2, Function: "shop"}, {History: 2, Function: "shop@1"}, {History: 2}, {Epoch: 2, Fingerprint: "abc"}}
	got := BackupProblems(admin.BackupStatus{Destinations: []admin.BackupDestination{{Service: "vault", Forks: forks}}})
	if len(got) != 2 || got[0].Severity != admin.SeverityCritical || got[0].Subject.Function != "shop" || !strings.Contains(got[1].Message, "--fingerprint abc") {
		t.Errorf("got %+v", got)
	}
}

func TestForkNamesTheFunctionsThatAnOldDiskLacks(t *testing.T) {
	data, records := admin.BackupFork{History: 2, Function: "shop"}, admin.BackupFork{History: 2, Missing: []string{"invoices"}}
	for _, forks := range [][]admin.BackupFork{{data, records}, {records, data}} {
		got := forkProblems(admin.BackupDestination{Forks: forks})
		if len(got) != 1 || !strings.Contains(got[0].Message, "shop") || !strings.Contains(got[0].Message, "does not have: invoices") {
			t.Errorf("got %+v", got)
		}
	}
}

func TestResetIsNotSuggestedForDataThatHasArrived(t *testing.T) {
	s := &Snapshot{Local: Local{HasRestored: func(name string) bool { return name == "shop" }}}
	for name, want := range map[string]bool{"shop": false, "lost": true} {
		if text := s.pendingRestoreWarning(admin.RestoreNeed{Function: name, Node: "fra-1"}); strings.Contains(text, "state reset") != want {
			t.Error(text)
		}
	}
}
