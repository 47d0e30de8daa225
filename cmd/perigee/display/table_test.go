package display

import (
	"strings"
	"testing"
)

func TestTableAlignsRowsWithEmptyCells(t *testing.T) {
	out := NewTable("NODE", "ROLES", "AGE")
	out.AddRow("a", "", "")
	out.AddRow("fra-1", "signer", "3d")
	var text strings.Builder
	if err := out.Write(&text); err != nil || text.String() != "NODE   ROLES   AGE\na\nfra-1  signer  3d\n" {
		t.Errorf("%v\n%s", err, text.String())
	}
}
