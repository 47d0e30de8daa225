package dashboard

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/test/mutant"
)

func TestEachListedSourceMutationMakesItsNamedTestFail(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}
