package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

// guessedSubcommands are words that users try after `perigee backup`, because other commands and tools have them.
var guessedSubcommands = strings.Fields("ls list show info check help rm remove delete prune restore start stop on off")

// isBareWord reports whether the argument of `perigee backup` could be meant as a subcommand.
func isBareWord(arg string) bool { return !strings.ContainsAny(arg, "./0123456789") }

// backupArgs rejects a wrong subcommand even in a script, where `backup verfy` would otherwise report success every night.
// Other words remain file names, because scripts from before `backup create` may use them.
func backupArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && isBareWord(args[0]) {
		word := strings.ToLower(args[0])
		isMistyped := slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return withinOneTypo(word, sub.Name()) })
		if isMistyped || slices.Contains(guessedSubcommands, word) {
			return fmt.Errorf("%w; to write a file of that name, run `perigee backup create %s`", unknownCommandError(cmd, args[0]), suggest.Quote(args[0]))
		}
	}
	return checkArguments(cmd, args)
}

// withinOneTypo reports whether two words differ by at most one missing or wrong letter, or two swapped ones. Cobra's
// suggestions are too generous for a refusal: they take the file "state" for "status", and "stable" for "enable".
func withinOneTypo(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return (len(a) <= 1 && len(b) <= 1) || (len(a) == 2 && b == a[1:]+a[:1])
}

// confirmBackupName asks on a terminal whether a bare word is meant as a file.
func confirmBackupName(cmd *cobra.Command, file string) error {
	if !isBareWord(file) {
		return nil
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "note: %q is not a subcommand, so this saves the cluster's data, unencrypted, in ./%[1]s; "+
		"`perigee backup create %[1]s` does that without this note\n", file)
	return askOnTerminal(cmd)
}
