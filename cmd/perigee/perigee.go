// Perigee is an edge-distributed function gateway. This one binary is both the node and the command-line client.
//
// Run "perigee help" or see docs/reference/cli.md for the commands.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"

	"github.com/spf13/cobra"
)

//go:generate go test -trimpath -vet=off -run ^TestReferenceDocMatchesCommands$ . -update-reference

func main() {
	cobra.EnableCommandSorting = false // list commands in the order in which they are added
	ctx, stop := signal.NotifyContext(context.Background(), shutdownSignals()...)
	context.AfterFunc(ctx, stop) // a second Ctrl-C exits immediately
	code := run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// usageError reports invalid arguments or flags. It causes exit status 2.
type usageError struct{ error }

func usageErrorf(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// errAlreadyPrinted is returned by commands that have already printed their error.
var errAlreadyPrinted = errors.New("reported")

// exitStatus is returned by a command that passes on the exit status of a program.
type exitStatus int

func (s exitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }

// run runs one command and returns the exit status.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	var t clusterTarget
	defer t.close()
	root := newRoot(&t)
	root.SetArgs(withDefaultPreviewBranch(args))
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	addCompletion(root)
	cmd, err := root.ExecuteContextC(context.WithValue(ctx, targetKey{}, &t))
	var usage usageError
	var status exitStatus
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errAlreadyPrinted):
		return 1
	case errors.As(err, &status):
		return int(status)
	case errors.As(err, &usage):
		fmt.Fprintf(stderr, "%s\nusage: %s\n", t.formatError(cmd, err), cmd.UseLine())
		return 2
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		err = errors.New("interrupted")
	}
	fmt.Fprintln(stderr, t.formatError(cmd, err))
	return 1
}

// formatError prefixes an error with the command path. It does not repeat the command's name if the error starts with
// it.
func (t *clusterTarget) formatError(cmd *cobra.Command, err error) string {
	text := t.complete(err.Error())
	if p := cmd.Parent(); p == cmd.Root() && (strings.HasPrefix(text, cmd.Name()+" ") || strings.HasPrefix(text, cmd.Name()+":")) {
		return p.CommandPath() + " " + text
	}
	return cmd.CommandPath() + ": " + text
}

func newRoot(t *clusterTarget) *cobra.Command {
	root := newCommandGroup("perigee", "An edge-distributed function gateway")
	root.Long, root.Version = rootHelpText, versionText()
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if err := checkSystem(cmd); err != nil {
			return err
		}
		t.completeSuggestions(cmd)
		return checkSelectors(cmd, args)
	}

	f := root.PersistentFlags()
	f.StringVar(&t.configFile, "config", "", "connect to the local node configured by this node.toml `FILE`")
	f.StringVar(&t.contextName, "context", "", "connect to the cluster of the context with this `NAME`")
	f.StringVar(&t.expectedCluster, "cluster", "", "connect only if the selected cluster has this `ID`")
	f.StringVar(&t.keyFile, "key", "", "sign with the key in this `FILE`")
	f.BoolVar(&t.jsonOutput, "json", false, "print JSON output")

	add := func(id string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: id, Title: id + ":"})
		for _, c := range commands {
			c.GroupID = id
			root.AddCommand(c)
		}
	}

	add("Develop", newNewCommand(t), newDev(t), newCheck(t), newBuild(t), newTypes(t))
	add("Release", newDeploy(t), newPreview(t), newSplit(t), newPromote(t), newRollback(t), newRunCommand(t), newSecret(t), newDomain(t), newRmCommand(t))
	add("Inspect", newLsCommand(t), newShowCommand(t), newInvoke(t), newLogs(t), newTail(t), newEraseLogs(t), newStatus(t), newHistory(t), newDashboard(t), newDebug(t))
	add("Data", newState(t), newSQL(t), newBlob(t), newObjects(t), newWorkflow(t), newQueue(t), newCron(t), newTrigger(t), newCache(t))
	add("Placement", newPlan(t), newPlacement(t), newExplain(t), newWhatIf(t), newRegion(t))
	add("Costs", newUsage(t), newBill(t), newBudget(t))
	add("Cluster", newCluster(t), newNode(t), newSandbox(t), newWorkerd(t), newToken(t), newLogin(t), newContext(t), newKey(t), newCert(t), newBackup(t), newRestore(t))
	root.AddCommand(newAdmitCommand(), newLicenses(), newVersion(t))
	root.AddCommand(helpTopics()...)
	root.AddCommand(websitesHelpTopic())

	addEnvironmentFlags(t, root)
	addYesFlags(root)
	applyConventions(root)
	addDeclarationsToHelp(root)

	// Cobra lists a topic as if it were a command.
	root.SetUsageTemplate(strings.Replace(root.UsageTemplate(), "{{rpad .CommandPath .CommandPathPadding}}", "{{.Root.Name}} help {{rpad .Name .NamePadding}}", 1))
	root.SetHelpCommand(newHelp())
	return root
}

// addCompletion adds cobra's completion command and makes its argument errors usage errors.
func addCompletion(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	c, _, err := root.Find([]string{"completion"})
	if err != nil {
		return
	}
	c.Short, c.Example = "Print a shell completion script", "  perigee completion bash > perigee.bash"
	c.Args, c.RunE = rejectUnknownSubcommand, showHelp
	for _, shell := range c.Commands() {
		shell.Args, shell.Example = checkArguments, "  "+shell.CommandPath()
	}
}

// newHelp is like cobra's help command, but an unknown command is a usage error.
func newHelp() *cobra.Command {
	return &cobra.Command{
		Use:     "help [COMMAND]",
		Short:   "Show help for a command",
		Example: "  perigee help deploy\n  perigee help manifest sql",
		RunE: func(cmd *cobra.Command, args []string) error {
			about, rest, err := cmd.Root().Find(args)
			if err != nil {
				return usageError{err}
			}
			if about.Name() == "manifest" && len(rest) == 1 {
				return printManifestHelp(cmd.OutOrStdout(), rest[0])
			}
			if about.Name() == "settings" && len(rest) == 1 {
				return printSettingsHelp(cmd.OutOrStdout(), rest[0])
			}
			if len(rest) > 0 {
				return unknownCommandError(about, rest[0])
			}
			about.InitDefaultHelpFlag()
			about.InitDefaultVersionFlag()
			return about.Help()
		},
	}
}

// newCommandGroup returns a command that only has subcommands. Its help shows the first example of each.
func newCommandGroup(use, short string, subs ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use:                        use,
		Short:                      short,
		SuggestionsMinimumDistance: 2,
		Args:                       rejectUnknownSubcommand,
		RunE:                       showHelp,
	}
	c.AddCommand(subs...)
	var examples []string
	for _, sub := range subs {
		first, _, _ := strings.Cut(sub.Example, "\n")
		examples = append(examples, first)
	}
	c.Example = strings.Join(examples, "\n")
	return c
}

func rejectUnknownSubcommand(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return unknownCommandError(cmd, args[0])
	}
	return nil
}

func showHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }

func unknownCommandError(group *cobra.Command, word string) error {
	near := ""
	if s := group.SuggestionsFor(word); len(s) > 0 {
		near = fmt.Sprintf(" (did you mean %q?)", s[0])
	}
	return usageErrorf("there is no command %q%s: `%s --help` lists them", word, near, group.CommandPath())
}
