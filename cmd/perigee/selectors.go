package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee"
)

// A selector is a flag, argument, variable or file that chooses what a command acts on. One that is present but unusable
// is an error. In particular, an unset variable in a script must not select the default, which is often production or
// everything.

// selectorFlags are the flags that must not be empty, in every command that has them.
var selectorFlags = []string{
	"config", "context", "cluster", "key", "by", // the cluster and keys
	"function", "dir", "file", "spec", "if-revision", "host", "tag", // functions and their data
	"node", "at",
	"functions", "hosts", "placements", "accounts", // the scope of a new key
}

// selectorFlagsByCommand are the flags that are selectors only in some commands.
var selectorFlagsByCommand = map[string]string{"perigee deploy": "name", "perigee login": "name", "perigee state export": "id", "perigee tail": "id"}

// selectorOperands are the arguments that must not be empty, by their name in the usage line.
var selectorOperands = []string{"FUNCTION", "URL|FUNCTION", "DIR", "DIR|FILE", "REVISION", "BUCKET", "QUEUE", "ID", "NODE", "WORKFLOW"}

// cellCommands accept one of a function's cells, such as chat@3, as FUNCTION.
var cellCommands = []string{"perigee state move", "perigee state promote", "perigee state reset", "perigee state reinstate", "perigee state discard", "perigee state export"}

var cellSuffix = regexp.MustCompile(`@[1-9][0-9]{0,3}$`)

// withoutCell returns the function of an argument that may name a cell.
func withoutCell(argument string) string { return cellSuffix.ReplaceAllString(argument, "") }

func namesCell(argument string) bool { return cellSuffix.MatchString(argument) }

// checkSelectors rejects the empty selectors among a command's flags and arguments.
func checkSelectors(cmd *cobra.Command, args []string) error {
	for _, name := range append(slices.Clone(selectorFlags), selectorFlagsByCommand[cmd.CommandPath()]) {
		if f := cmd.Flags().Lookup(name); f != nil && f.Changed && isEmptyFlag(f.Value) {
			return usageErrorf("--%s is empty: give it a value, or omit it", name)
		}
	}
	s := signatureOf(cmd)
	for i, arg := range s.operands(cmd, args) {
		if len(s.names) == 0 {
			break
		}
		name := s.names[min(i, len(s.names)-1)] // the last operand may repeat
		if arg == "" && slices.Contains(selectorOperands, name) {
			return usageErrorf("%s is empty", name)
		}
		if name == "FUNCTION" { // the name becomes part of a URL, where other characters could address something else
			if slices.Contains(cellCommands, cmd.CommandPath()) || (cmd.CommandPath() == "perigee state ls" && len(args) == 1) {
				arg = withoutCell(arg)
			}
			if err := perigee.CheckLabel(arg); err != nil {
				return fmt.Errorf("invalid function name: %w", err)
			}
		}
	}
	return nil
}

func isEmptyFlag(v pflag.Value) bool {
	if list, ok := v.(pflag.SliceValue); ok {
		return len(list.GetSlice()) == 0 || slices.Contains(list.GetSlice(), "")
	}
	return v.String() == ""
}

// checkClusterVariables rejects a variable that selects the cluster if it is set but empty, unless the other
// variable selects one.
func checkClusterVariables() error {
	if usesCredential() || os.Getenv(contextEnvVar) != "" {
		return nil
	}
	if isEmptyVariable(credentialEnvVar) {
		return fmt.Errorf("no cluster is selected: %s is empty: check that this job has access to the CI secret, or unset the variable", credentialEnvVar)
	}
	if isEmptyVariable(contextEnvVar) {
		return fmt.Errorf("no cluster is selected: %s is empty: set it to the name of a context, or unset it", contextEnvVar)
	}
	return nil
}

func isEmptyVariable(name string) bool {
	value, set := os.LookupEnv(name)
	return set && value == ""
}

// isPresent is like exists, but also true for a symbolic link to a missing file.
func isPresent(path string) bool {
	_, err := os.Lstat(path)
	return err == nil || exists(path)
}
