package main

import (
	"strings"
	"testing"
)

func TestTableAlignsRowsWithEmptyCells(t *testing.T) {
	out := newTable("NODE", "ROLES", "AGE")
	out.addRow("a", "", "")
	out.addRow("fra-1", "signer", "3d")
	var text strings.Builder
	if err := out.write(&text); err != nil || text.String() != "NODE   ROLES   AGE\na\nfra-1  signer  3d\n" {
		t.Errorf("%v\n%s", err, text.String())
	}
}
