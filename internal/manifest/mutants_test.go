package manifest

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/test/mutant"
)

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}
