package main

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// messageCommands print only Perigee's own messages, as all destructive commands do.
var messageCommands = []string{
	"cron pause", "cron resume", "debug", "queue pause", "queue resume",
	"backup", "backup create", "backup disable", "backup status", "backup verify", "bill", "blob put", "blob revoke-urls", "blob sign",
	"budget", "build", "cache purge", "cert ca", "cert import", "cert ls", "cert renew", "check", "cluster init", "cluster join",
	"context ls", "context use", "cron ls", "dashboard", "explain placement", "explain route", "key create", "key ls", "key rename",
	"key revoke", "login", "ls", "new", "node drain", "node export", "node ls", "node upgrade", "objects cells", "objects move",
	"placement set", "placement show", "plan", "preview ls", "queue key", "queue ls", "queue retry", "region ls", "secret import",
	"secret ls", "secret set", "show", "split", "sql history", "sql ls", "sql migrations ls", "state import", "state ls", "state move",
	"state put", "status", "token create", "token ls", "token revoke", "types", "usage", "version", "what-if", "workerd install",
	"domain add", "domain ls", "domain show",
	"workflow event", "workflow pause", "workflow resume", "workflow run",
}

// targetRunning returns the state of a command line that is about to run, and its standard output.
func targetRunning(t *testing.T, args ...string) (*clusterTarget, *bytes.Buffer) {
	t.Helper()
	var target clusterTarget
	var stdout bytes.Buffer
	root := newRoot(&target)
	root.SetOut(&stdout)
	cmd, flags, err := root.Find(args)
	if err == nil {
		err = cmd.ParseFlags(flags)
	}
	if err != nil {
		t.Fatalf("%v: %v", args, err)
	}
	target.completeSuggestions(cmd)
	return &target, &stdout
}

func TestEveryCommandCompletesSuggestionsButNotData(t *testing.T) {
	const plain, completed = "see `perigee status`", "see `perigee --context dev status`"
	for _, name := range slices.Concat(slices.Collect(maps.Keys(destructiveCommands)), writingCommands, preservingCommands) {
		printsMessages := destructiveCommands[name] != "" || slices.Contains(messageCommands, name)
		if printsMessages == slices.Contains(slices.Concat(dataCommands, programCommands), name) {
			t.Errorf("add %q to exactly one of dataCommands, programCommands and messageCommands", name)
		}

		target, stdout := targetRunning(t, append(strings.Fields(name), "--context", "dev")...)
		fmt.Fprint(target.running.OutOrStdout(), plain)
		if want := map[bool]string{true: completed, false: plain}[printsMessages]; stdout.String() != want {
			t.Errorf("%s printed %q, want %q", name, stdout, want)
		}
		if got := target.formatError(target.running, usageErrorf(plain)); !strings.HasSuffix(got, completed) && !target.running.DisableFlagParsing {
			t.Errorf("%s failed with %q", name, got)
		}
	}
}

func TestSuggestionsKeepTheSelection(t *testing.T) {
	t.Setenv(homeEnvVar, t.TempDir())
	for _, tt := range []struct{ running, variable, env, suggested, flags string }{
		{running: "ls", suggested: "status"},
		{running: "ls", variable: "test", suggested: "status", flags: "--context test "},
		{running: "ls --config a&b.toml --key k", suggested: "node rm x", flags: "--config 'a&b.toml' --key k "},
		{running: "ls --config a.toml --key k", suggested: "node run", flags: "--config a.toml "},
		{running: "token create --config a.toml", suggested: "node run --join TOKEN"},
		{running: "ls --context far", suggested: "node upgrade"},
		{running: "ls --context far", suggested: "context ls"},
		{running: "ls --context far", suggested: "state reset x --config drill.toml"},
		{running: "dev", suggested: "logs shop", flags: "--context dev "},
		{running: "dev", suggested: "plan"},
		{running: "split", env: "qa", suggested: "deploy --split 0", flags: "--env qa "},
		{running: "split", env: "qa", suggested: "rollback FUNCTION", flags: "--env qa "},
		{running: "split", env: "qa", suggested: "rollback shop-qa"},
		{running: "split", env: "qa", suggested: "state ls"},
		{running: "split", env: "qa", suggested: "deploy --preview topic"},
	} {
		t.Setenv(contextEnvVar, tt.variable)
		target, _ := targetRunning(t, strings.Fields(tt.running)...)
		target.environment = perigee.Environment{Name: tt.env}

		problems := []admin.Problem{{Command: "perigee " + tt.suggested, Message: "run `perigee " + tt.suggested + "`"}}
		target.completeAdvice(problems)
		want := "perigee " + tt.flags + tt.suggested
		if got := problems[0]; got.Command != want || target.complete(got.Message) != "run `"+want+"`" {
			t.Errorf("%s suggests %+v, want %q", tt.running, got, want)
		}
		targetRunning(t, strings.Fields(want)[1:]...) // the flags are accepted in that position
	}
}

func TestUndoCommandsNameEveryKindOfCluster(t *testing.T) {
	for kind, want := range map[string]string{
		selectedByFile:       "--config /a --cluster c1",
		selectedByContext:    "--context /a --cluster c1",
		selectedByCredential: "--cluster c1",
	} {
		target, _ := targetRunning(t, "restore")
		target.connectedFlags = clusterSelection{kind: kind, name: "/a"}.flags("c1")
		if got := target.complete("to undo it: perigee rm shop"); got != "to undo it: perigee "+want+" rm shop" {
			t.Errorf("%s: got %q", kind, got)
		}
	}
}

func TestSuggestedDeployKeepsTheEnvironmentOfAFullName(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	s.expect(0, "deploy --env staging "+s.project("shop"), "")
	for _, line := range []string{"promote shop-staging", "split shop-staging --wait 1s", "invoke shop-staging --candidate", "promote shop --env staging"} {
		s.expect(1, line, "", `deploy --split \w+ --env staging`, "!--env.*--env")
	}
}
