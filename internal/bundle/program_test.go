package bundle

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestPackingSourceRejectsTooManyFilesOrConflictingNames(t *testing.T) {
	program := map[string][]byte{}
	for i := range MaxEntries {
		program[fmt.Sprintf("source/lib/big/%d", i)] = nil
	}
	m := &perigee.Manifest{Source: "app.js"}
	archive, err := PackSource(t.TempDir(), m, program)
	must(t, err)
	_, err = Read(archive.Open(), Limits{})
	must(t, err)

	for i := range MaxProgramEntries {
		program[fmt.Sprintf("source/lib/big/%d", i)] = nil
	}
	if _, err := PackSource(t.TempDir(), m, program); err == nil || !strings.Contains(err.Error(), "lib/big (50000 files)") {
		t.Errorf("with too many files: got %v", err)
	}

	if _, err := PackSource(t.TempDir(), m, map[string][]byte{"a.py": nil, "A.py": nil}); err == nil || !strings.Contains(err.Error(), "differ only in case") {
		t.Errorf("with conflicting names: got %v", err)
	}
}
