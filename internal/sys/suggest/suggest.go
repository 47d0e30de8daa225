// Package suggest completes the commands that messages suggest, so that they act where the user was acting.
//
// Most messages come from nodes, possibly of another release, which cannot know how the user has selected the cluster. A
// message therefore has the plain command, and the program that shows it adds the flags. A command is recognized in
// backquotes, in parentheses, at the start of the text, and after a colon, a comma, "&&", "see" or "with". It is an undo
// command if the words "undo it" precede it on its line.
package suggest

import (
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// Command is a command that a message suggests.
type Command struct {
	Args   []string // the words after "perigee"; without backquotes, prose may follow the arguments
	Undoes bool
}

// Has reports whether the command has one of the flags.
func (c Command) Has(flags ...string) bool {
	return slices.ContainsFunc(c.Args, func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return slices.Contains(flags, name)
	})
}

// Flags returns the flags and values that a command lacks.
type Flags func(Command) []string

var (
	commandStart = regexp.MustCompile("(?:^|[`(]|[:,] |&& |see |with )perigee ")
	commandEnd   = regexp.MustCompile("[`)\n]|[,;] | && |$")
)

// Complete adds flags to each command in a text.
func Complete(text string, flags Flags) string {
	var out strings.Builder
	copied := 0
	for _, match := range commandStart.FindAllStringIndex(text, -1) {
		before, rest := text[:match[1]], text[match[1]:]
		line := before[strings.LastIndexByte(before, '\n')+1:]
		command := Command{
			Args:   strings.Fields(rest[:commandEnd.FindStringIndex(rest)[0]]),
			Undoes: strings.Contains(line, "undo it"),
		}

		out.WriteString(before[copied:])
		copied = len(before)
		for _, word := range flags(command) {
			out.WriteString(Quote(word) + " ")
		}
	}
	return out.String() + text[copied:]
}

// EnvironmentFlag returns the flag that selects an environment, with a leading space, or "" for production. A suggested
// deploy needs it, because the user may have selected the environment by its function's full name.
func EnvironmentFlag(e perigee.Environment) string {
	switch {
	case e.IsPreview():
		return " --preview " + Quote(e.Branch)
	case e.Name != "":
		return " --env " + e.Name
	}
	return ""
}

var shellSafe = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// Quote quotes an argument of a command that the user may paste into a shell.
func Quote(arg string) string {
	if shellSafe.MatchString(arg) {
		return arg
	}
	if runtime.GOOS == "windows" {
		return quoteForWindows(arg)
	}
	return "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
}

// quoteForWindows prefers double quotes, which both PowerShell and cmd.exe understand.
func quoteForWindows(arg string) string {
	switch {
	case shellSafe.MatchString(strings.ReplaceAll(arg, `\`, "/")):
		return arg
	case strings.ContainsAny(arg, "$`\""):
		return "'" + strings.ReplaceAll(arg, "'", "''") + "'"
	}
	return `"` + arg + `"`
}
