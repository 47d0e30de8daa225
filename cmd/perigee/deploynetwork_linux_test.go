package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/builder/project"
)

func TestFirstDeployRecordsTheAnswerAboutTheNetwork(t *testing.T) {
	t.Setenv(yesEnvVar, "")
	t.Setenv("TERM", "xterm")
	for name, tt := range map[string]struct {
		deploy       deployCommand
		yes          bool
		answer, want string
	}{
		"allowed":        {deploy: deployCommand{isFirst: true}, answer: "y", want: `outbound = ["*"]`},
		"declined":       {deploy: deployCommand{isFirst: true}, want: "outbound = []"},
		"with --yes":     {deploy: deployCommand{isFirst: true}, answer: "y", yes: true},
		"a copy":         {deploy: deployCommand{isFirst: true, name: "copy"}, answer: "y"},
		"a later deploy": {answer: "y"},
	} {
		d := tt.deploy
		d.dir = t.TempDir()
		for file, text := range map[string]string{"wrangler.toml": "name = 'shop'\nmain = 'index.js'", "index.js": "export default {}"} {
			if err := os.WriteFile(filepath.Join(d.dir, file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		built, err := project.Load(d.dir, project.Options{})
		if err != nil {
			t.Fatal(err)
		}

		keyboard, terminal := openTerminal(t)
		if _, err := keyboard.WriteString(tt.answer + "\n"); err != nil {
			t.Fatal(err)
		}
		cmd := &cobra.Command{}
		cmd.Flags().Bool("yes", tt.yes, "")
		cmd.SetContext(t.Context())
		cmd.SetIn(terminal)
		cmd.SetErr(terminal)
		err = d.decideNetwork(cmd, built)

		written, _ := os.ReadFile(filepath.Join(d.dir, "perigee.toml")) // it may not exist
		if isOpen := len(built.Manifest.Outbound) > 0; err != nil || strings.TrimSpace(string(written)) != tt.want || isOpen != (name == "allowed") {
			t.Errorf("%s: wrote %q, deploys %q, %v", name, written, built.Manifest.Outbound, err)
		}
	}
}
