package main

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/cmd/perigee/dev"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

// dataCommands print the user's data on standard output, which must stay unchanged even if it looks like a suggestion.
var dataCommands = []string{
	"blob get", "blob ls", "cron run", "dev", "history", "invoke", "licenses", "logs", "objects export", "objects keys", "objects ls",
	"objects show", "objects sql", "queue peek", "sql exec", "sql export", "sql shell", "state export", "state get", "tail", "trigger test",
	"workflow ls", "workflow show",
}

// programCommands pass on the output of a program or a node, on standard error too.
var programCommands = []string{"admit", "blob proxy", "node run", "run", "sandbox", "sql proxy"}

// offlineCommands and their subcommands use no existing cluster.
var offlineCommands = []string{"build", "check", "cluster", "completion", "context", "dev", "help", "licenses", "login", "new", "sandbox", "types", "version", "workerd"}

// machineCommands act on the node of the machine where they run, where a login of this machine means nothing.
var machineCommands = []string{"node drain", "node export", "node run", "node upgrade"}

// completeSuggestions makes the commands that cmd suggests act on the same cluster and environment as cmd.
func (t *clusterTarget) completeSuggestions(cmd *cobra.Command) {
	t.running = cmd
	name := commandName(cmd)
	if slices.Contains(programCommands, name) || cmd.Name() == "help" || strings.HasPrefix(name, "completion") {
		return
	}

	cmd.SetErr(suggest.NewWriter(cmd.ErrOrStderr(), t.suggestedFlags))
	if !t.jsonOutput && !slices.Contains(dataCommands, name) {
		cmd.SetOut(suggest.NewWriter(cmd.OutOrStdout(), t.suggestedFlags))
	}
}

// complete completes the suggestions in a text that is printed as data or as JSON.
func (t *clusterTarget) complete(text string) string { return suggest.Complete(text, t.suggestedFlags) }

// suggestedFlags implements suggest.Flags.
func (t *clusterTarget) suggestedFlags(s suggest.Command) []string {
	if t.running == nil { // the arguments were invalid
		return nil
	}
	c, operands := findSuggested(t.running.Root(), s.Args)
	if !c.HasParent() { // this is prose, or it starts with flags already
		return nil
	}
	return slices.Concat(t.suggestedCluster(c, s), t.suggestedEnvironment(c, s, operands))
}

// findSuggested returns the command that the first arguments name. Unlike cobra's Find, it modifies no command, so it is
// safe for concurrent use.
func findSuggested(c *cobra.Command, args []string) (found *cobra.Command, operands []string) {
	for _, sub := range c.Commands() {
		if len(args) > 0 && sub.Name() == args[0] {
			return findSuggested(sub, args[1:])
		}
	}
	return c, args
}

// suggestedCluster returns the flags that select the cluster and the key.
func (t *clusterTarget) suggestedCluster(c *cobra.Command, s suggest.Command) []string {
	name := commandName(c)
	group, _, _ := strings.Cut(name, " ")
	switch {
	case slices.Contains(offlineCommands, group), s.Has("--config", "--context", "--builtin"):
		return nil
	case slices.Contains(machineCommands, name):
		if commandName(t.running) == "token create" { // the token is for another machine
			return nil
		}
		local, _ := loadContext(t.givenContext()) // only that of a node on this machine has a file
		return flagIfSet("--config", cmp.Or(t.configFile, local.Config))
	case commandName(t.running) == "dev":
		if group == "deploy" || group == "plan" || group == "secret" { // the builder's advice is about the real cluster
			return nil
		}
		return []string{"--context", cmp.Or(t.devContext, dev.ContextName)}
	case s.Undoes && t.connectedFlags != nil:
		return t.explicitSelection()
	case s.Has("--key"):
		return t.givenCluster()
	}
	return append(t.givenCluster(), flagIfSet("--key", t.keyFile)...)
}

// givenCluster returns the flags that repeat the user's choice of a cluster.
func (t *clusterTarget) givenCluster() []string {
	return slices.Concat(
		flagIfSet("--config", t.configFile),
		flagIfSet("--context", t.givenContext()),
		flagIfSet("--cluster", t.expectedCluster),
	)
}

func (t *clusterTarget) givenContext() string {
	if t.contextName != "" || t.configFile != "" || usesCredential() {
		return t.contextName
	}
	return os.Getenv(contextEnvVar) // it may have been set for one command only
}

// explicitSelection names the key and the cluster, even if that was the default. An undo command may run much
// later, in another directory and with another default.
func (t *clusterTarget) explicitSelection() []string {
	return slices.Concat(t.connectedFlags, flagIfSet("--key", absolutePath(t.keyFile)))
}

// suggestedEnvironment returns --env or --preview for a command that would otherwise act on production. Most suggestions
// need neither, because they have the full name of the environment's function.
func (t *clusterTarget) suggestedEnvironment(c *cobra.Command, s suggest.Command, operands []string) []string {
	flags := flagIfSet("--env", t.environment.Name)
	if t.environment.IsPreview() {
		flags = flagIfSet("--preview", t.environment.Branch)
	}
	if flags == nil || s.Has("--env", "--preview", "--all-previews") || c.Flags().Lookup(strings.TrimPrefix(flags[0], "--")) == nil {
		return nil
	}

	_, usage, _ := strings.Cut(c.Use, " ")
	takesProject := strings.HasPrefix(strings.TrimPrefix(usage, "["), "DIR")
	namesFunction := len(operands) > 0 && operands[0] != "FUNCTION" && !strings.HasPrefix(operands[0], "-")
	if takesProject || (strings.HasPrefix(usage, "FUNCTION") && !namesFunction) {
		return flags
	}
	return nil
}

// suggestNewCluster makes later suggestions act on a cluster that the command has created.
func (t *clusterTarget) suggestNewCluster(config string) {
	if s, err := t.selectCluster(); err != nil || s.name != config {
		t.configFile, t.contextName = config, ""
	}
}

func flagIfSet(flag, value string) []string {
	if value == "" {
		return nil
	}
	return []string{flag, value}
}

// absolutePath returns a path unchanged if it is empty, or if the working directory is unknown.
func absolutePath(path string) string {
	if absolute, err := filepath.Abs(path); err == nil && path != "" {
		return absolute
	}
	return path
}
