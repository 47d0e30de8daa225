package main

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestEveryCommandThatChangesTheRevisionAsksBeforeItOpensAccess(t *testing.T) {
	s, backup := newOperatorShell(t, 1, t.TempDir()), filepath.Join(t.TempDir(), "nightly.backup")
	live := func() string { return string(s.Members()[0].View().Desired.Functions["shop"].Live.ID) }
	open := s.project("shop", "state.orders.allowed_functions = ['agency']")
	s.expect(0, "deploy "+open, "")
	first := live()
	s.expect(0, "backup create "+backup, "")
	s.expect(0, "deploy "+s.project("shop", "placement.residency = ['europe']", "[state.orders]"), "", "!this change of")
	closed := live()

	const consent, rule = "adds agency to state.orders.allowed_functions", `loosens the hard rule residency = ["eu"]`
	tested := map[string]bool{"run": true} // its --revision only selects the code of one command
	for _, tt := range []struct{ command, args, want, not string }{
		{"deploy", open, rule, consent},
		{"rollback", "shop", consent, rule},
		{"rollback", "shop --placement manifest", rule, "public"},
		{"promote", "shop " + first, consent, rule},
		{"restore", backup + " --function shop", consent, rule},
		{"state reinstate", "shop fra-1/a --revision " + first, consent, rule},
	} {
		tested[tt.command] = true
		keyboard, terminal := openTerminal(t)
		if _, err := keyboard.WriteString("n\n"); err != nil {
			t.Fatal(err)
		}
		code := run(t.Context(), append(strings.Fields(tt.command+" "+tt.args), "--config", s.configs[0]), terminal, io.Discard, terminal)
		terminal.Close()
		text, _ := io.ReadAll(keyboard) // it ends with EIO

		warnings, _, asked := strings.Cut(string(text), "Continue?")
		if code != 1 || !asked || !strings.Contains(warnings, tt.want) || strings.Contains(warnings, tt.not) || live() != closed {
			t.Errorf("%+v: exit %d with %s", tt, code, text)
		}
	}
	s.expect(1, "rollback shop --yes", "", consent, "--allow-access")
	s.expect(0, "rollback shop --allow-access", "", consent)

	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		for _, sub := range c.Commands() {
			walk(sub)
		}
		for _, flag := range []string{"rollout", "revision", "data-only"} {
			if c.Flags().Lookup(flag) != nil && !tested[commandName(c)] {
				t.Errorf("%s has --%s, so it can probably change the live revision: add a row for it", commandName(c), flag)
			}
		}
	}
	walk(newRoot(&clusterTarget{}))
}
