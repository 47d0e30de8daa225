package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// unsetenv removes a variable for the duration of a test.
func unsetenv(t *testing.T, name string) {
	t.Setenv(name, "")
	os.Unsetenv(name)
}

// TestEmptyOrInvalidTargetOptionFailsInsteadOfUsingDefaultCluster runs each command with a current context that it would
// otherwise fall back to.
func TestEmptyOrInvalidTargetOptionFailsInsteadOfUsingDefaultCluster(t *testing.T) {
	const shop = "name = 'shop'\nwasm = 'f.wasm'\n[environments.staging]\n"
	const fallback = "context fallback:" // the error that shows that the current context was selected
	for _, c := range []struct {
		line, variable string // '' is an empty argument, and variable is set but empty
		file, content  string // content that starts with -> makes a symbolic link
		want           string
	}{
		{line: "ls", want: fallback},
		{line: "ls --context ''", want: "--context is empty"},
		{line: "ls --config ''", want: "--config is empty"},
		{line: "rm shop --key ''", want: "--key is empty"},
		{line: "deploy --name ''", want: "--name is empty"},
		{line: "deploy ''", want: "DIR|FILE is empty"},
		{line: "deploy --if-revision ''", want: "--if-revision is empty"},
		{line: "promote shop ''", want: "REVISION is empty"},
		{line: "queue purge shop mail a ''", want: "ID is empty"},
		{line: "tail ''", want: "FUNCTION is empty"},
		{line: "rm shop@1", want: "invalid function name"},
		{line: "state promote shop@1/x", want: "invalid function name"},
		{line: "state promote shop@1 --env staging", want: fallback},
		{line: "state export shop@1 Room", want: fallback},
		{line: "rm shop?x", want: "invalid function name"},
		{line: "cache purge --tag a --function ''", want: "--function is empty"},
		{line: "key create --functions ''", want: "--functions is empty"},
		{line: "state put shop carts anna ''", want: fallback},
		{line: "node upgrade --context fallback", want: "--context does not apply"},

		{line: "ls", variable: credentialEnvVar, want: "PERIGEE_CREDENTIAL is empty"},
		{line: "ls", variable: contextEnvVar, want: "PERIGEE_CONTEXT is empty"},
		{line: "ls", variable: homeEnvVar, want: "PERIGEE_HOME is empty"},
		{line: "ls --context fallback", variable: credentialEnvVar, want: fallback},

		{line: "ls", file: "node.toml", content: "->gone.toml", want: "node.toml"},
		{line: "ls", file: "home/current", content: "->gone", want: "cannot read the current context"},
		{line: "ls", file: "home/current", content: "\n", want: "the name is empty"},

		{line: "rm shop --env admin", file: "perigee.toml", content: shop, want: "admin is not defined"},
		{line: "cache purge --function shop --env admin", file: "perigee.toml", content: shop, want: "admin is not defined"},
		{line: "rm shop --env staging", file: "perigee.toml", content: shop + "=", want: "perigee.toml:4"},
		{line: "rm shop --env staging", file: "perigee.toml", content: "->gone.toml", want: "symbolic link"},
		{line: "rm shop --env staging", file: "wrangler.json", content: "{", want: "wrangler.json"},
		{line: "rm blog --env admin", file: "perigee.toml", content: shop, want: fallback},
		{line: "rm shop --env admin", want: fallback},
	} {
		t.Run(c.line, func(t *testing.T) {
			t.Chdir(t.TempDir())
			unsetenv(t, contextEnvVar)
			unsetenv(t, credentialEnvVar)
			t.Setenv(homeEnvVar, "home")
			write(t, filepath.Join("home", "contexts", "fallback", contextFile), `{"config": "missing.toml"}`)
			if c.file != "home/current" {
				write(t, "home/current", "fallback\n")
			}
			if target, ok := strings.CutPrefix(c.content, "->"); ok {
				if err := os.Symlink(target, c.file); err != nil {
					t.Fatal(err)
				}
			} else if c.file != "" {
				write(t, c.file, c.content)
			}
			if c.variable != "" {
				t.Setenv(c.variable, "")
			}
			args := strings.Fields(c.line)
			if i := slices.Index(args, "''"); i >= 0 {
				args[i] = ""
			}
			if code, _, stderr := perigeeRun(args...); code == 0 || !strings.Contains(stderr, c.want) {
				t.Errorf("exit status %d and %q, want a failure with %q", code, stderr, c.want)
			}
		})
	}
}
