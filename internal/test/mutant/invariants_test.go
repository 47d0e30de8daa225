package mutant

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestEverySimulatedInvariantHasAMutationTest(t *testing.T) {
	for invariant, test := range map[string]struct{ list, name string }{
		"replicas are equal after quiescence":    {"cluster", "TestAllNodesEndWithSameRecords"},
		"acknowledged revisions are present":     {"cluster", "TestAcknowledgedRecordsAreNeverLost"},
		"one winner everywhere":                  {"cluster", "TestAllNodesAgreeOnLiveRevision"},
		"no bytes outside the residency":         {"residency", "TestNoDataLeavesResidencyUnderFaults"},
		"nothing forged or replayed is taken in": {"cluster", "TestForgedAndReplayedRecordsAreRejected"},
	} {
		b, err := os.ReadFile("../sim/" + test.list + "/testdata/mutants.txt")
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(strings.Split(string(b), "\n"), func(line string) bool { return strings.HasSuffix(line, "\t"+test.name) }) {
			t.Errorf("%s: no mutant breaks %s", invariant, test.name)
		}
	}
}
