package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/builder/project"
)

// signature describes the arguments of a command. Its usage line is their only declaration:
//
//	put FUNCTION STORE KEY [FILE]     brackets or braces make an argument optional
//	rm FUNCTION STORE KEY...          dots let the last one repeat
//	add REGION --at LAT,LON           the arguments end at the first flag
//	dev [DIR|FILE] [-- COMMAND...]    a program to run may follow
type signature struct {
	names        []string
	required     int
	repeats      bool
	takesCommand bool
}

func signatureOf(c *cobra.Command) signature {
	s := signature{takesCommand: strings.Contains(c.Use, "[-- COMMAND...]")}
	for _, word := range strings.Fields(strings.ReplaceAll(c.Use, " | ", "|"))[1:] {
		name, _, _ := strings.Cut(strings.Trim(word, "[]{}.…"), "|--")
		if strings.HasPrefix(name, "--") {
			break
		}
		if !strings.ContainsAny(word, "[{") {
			s.required++
		}
		s.names, s.repeats = append(s.names, name), strings.ContainsAny(word, ".…")
	}
	return s
}

// operands returns the arguments without the program to run.
func (s signature) operands(cmd *cobra.Command, args []string) []string {
	if s.takesCommand {
		args, _ = splitAtDash(cmd, args)
	}
	return args
}

func splitAtDash(cmd *cobra.Command, args []string) (operands, command []string) {
	if dash := cmd.ArgsLenAtDash(); dash >= 0 {
		return args[:dash], args[dash:]
	}
	return args, nil
}

// checkArguments returns a usage error unless the arguments match the command's usage line.
func checkArguments(cmd *cobra.Command, args []string) error {
	s := signatureOf(cmd)
	switch args := s.operands(cmd, args); {
	case len(args) < s.required:
		return usageErrorf("%s is missing", s.names[len(args)])
	case len(args) > len(s.names) && !s.repeats:
		return usageErrorf("unexpected argument %q", args[len(s.names)])
	}
	if err := cmd.ValidateRequiredFlags(); err != nil {
		return usageError{err}
	}
	return nil
}

// commandAliases gives every command with one of these names the words that other tools use for it.
var commandAliases = map[string][]string{
	"ls":    {"list"},
	"rm":    {"delete", "remove"},
	"put":   {"set"},
	"set":   {"put"},
	"state": {"kv"},
}

// applyConventions makes the commands at or below c follow argumentsHelpText. A command sets Args only for rules that its
// usage line cannot express.
func applyConventions(c *cobra.Command) {
	c.Aliases = append(c.Aliases, commandAliases[c.Name()]...)
	c.Flags().VisitAll(acceptDays)
	for _, sub := range c.Commands() {
		applyConventions(sub)
	}
	if c.HasSubCommands() || c.RunE == nil || c.Hidden {
		return
	}
	own, run := c.Args, c.RunE
	var implied []string
	c.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 && defaultsToProject(cmd) && project.IsConfigured(".") {
			m, err := loadProject(".", project.Options{})
			if err != nil {
				return usageErrorf("FUNCTION is missing, and the project in this directory cannot be read: %w", err)
			}
			implied = []string{m.Name}
			args = implied
		}
		if err := checkArguments(cmd, args); err != nil || own == nil {
			return err
		}
		return own(cmd, args)
	}
	c.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd, slices.Concat(implied, args)) }
}

// defaultsToProject reports whether FUNCTION may be left out. An unset variable in `perigee rm $NAME` must not select production.
func defaultsToProject(c *cobra.Command) bool {
	s := signatureOf(c)
	return s.required == 1 && strings.HasSuffix(s.names[0], "FUNCTION") && !s.takesCommand && destructiveCommands[commandName(c)] == ""
}
