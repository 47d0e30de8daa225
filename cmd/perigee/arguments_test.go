package main

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func TestEveryCommandFollowsItsUsageLine(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range visibleCommands() {
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if name, _ := pflag.UnquoteUsage(f); name == "DURATION" || name == "TIME" || f.Value.Type() == "duration" {
				if err := f.Value.Set("1d"); err != nil {
					t.Errorf("%s --%s 1d: %v", c.CommandPath(), f.Name, err)
				}
			}
		})
		if c.HasSubCommands() || c.Name() == "help" {
			continue
		}
		refuses := func(count int, want string) {
			err := c.ValidateArgs(slices.Repeat([]string{"x"}, count))
			if _, ok := errors.AsType[usageError](err); !ok || !strings.Contains(err.Error(), want) {
				t.Errorf("%s with %d arguments: got %v, want the usage error %q", c.CommandPath(), count, err, want)
			}
		}
		s := signatureOf(c)
		for i, name := range s.names[:s.required] {
			refuses(i, name+" is missing")
		}
		if !s.repeats {
			refuses(len(s.names)+1, "unexpected argument")
		}
		for _, alias := range c.Aliases {
			if found, _, _ := c.Parent().Find([]string{alias}); found != c {
				t.Errorf("the alias %s of %s selects %s", alias, c.CommandPath(), found.CommandPath())
			}
		}
	}
}

func TestFunctionDefaultsToProjectUnlessCommandDestroysData(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, "perigee.toml", "name = 'shop'\nwasm = 'f.wasm'\n[environments.staging]\n")
	for line, want := range map[string]string{"logs": "shop", "logs blog": "blog", "logs --env staging": "shop-staging", "rm": "FUNCTION is missing", "tail": ""} {
		var got string
		root := &cobra.Command{Use: "perigee", SilenceErrors: true, SilenceUsage: true}
		for _, use := range []string{"logs FUNCTION", "rm FUNCTION", "tail [FUNCTION]"} {
			root.AddCommand(&cobra.Command{Use: use, RunE: func(_ *cobra.Command, args []string) error {
				got = strings.Join(args, " ")
				return nil
			}})
		}
		addEnvironmentFlags(&clusterTarget{}, root)
		applyConventions(root)
		root.SetArgs(strings.Fields(line))
		if err := root.Execute(); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestRemovedContextIsNoLongerSelected(t *testing.T) {
	home := t.TempDir()
	t.Setenv(homeEnvVar, home)
	write(t, filepath.Join(home, "current"), "b\n")
	for _, name := range []string{"a", "b"} {
		write(t, filepath.Join(home, "contexts", name, contextFile), "damaged")
		if code, _, stderr := perigeeRun("context", "rm", name); code != 0 || exists(filepath.Join(home, "contexts", name)) {
			t.Fatalf("%s was not removed: %s", name, stderr)
		}
		if _, err := currentContext(); (err == nil) != (name == "a") {
			t.Errorf("current context after removing %s: %v", name, err)
		}
	}
}
