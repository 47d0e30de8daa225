package main

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestEveryCommandDeclaresWhetherItDestroysData(t *testing.T) {
	declarations := map[string]int{}
	for _, name := range slices.Concat(slices.Collect(maps.Keys(destructiveCommands)), writingCommands, preservingCommands) {
		declarations[name]++
	}
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		for _, sub := range c.Commands() {
			walk(sub)
		}
		if !c.Runnable() || (c.HasSubCommands() && !strings.Contains(c.Use, " ")) { // it only shows help
			return
		}
		name := commandName(c)
		if declarations[name] != 1 {
			t.Errorf("%q is declared %d times: add it to one list in dataloss.go", name, declarations[name])
		}
		if hasYes, destroys := c.Flags().Lookup("yes") != nil, destructiveCommands[name] != ""; hasYes != destroys {
			t.Errorf("%q has --yes: %t, is in destructiveCommands: %t", name, hasYes, destroys)
		}
		delete(declarations, name)
	}
	walk(newRoot(&clusterTarget{}))
	for name := range declarations {
		t.Errorf("%q is declared, but is not a command", name)
	}
}
