package main

import (
	_ "embed"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// manifestExamples has a line "== NAME: SUMMARY (PAGE)" before each example. A test validates the examples, and requires
// one for every top-level key.
//
//go:embed helpmanifest.txt
var manifestExamples string

// manifestTopic is a page of `perigee help manifest`.
type manifestTopic struct{ name, summary, page, example string }

func manifestTopics() (topics []manifestTopic) {
	for _, section := range strings.Split(manifestExamples, "== ")[1:] {
		heading, example, _ := strings.Cut(strings.TrimSpace(section), ")\n")
		name, rest, _ := strings.Cut(heading, ": ")
		summary, page, _ := strings.Cut(rest, " (")
		topics = append(topics, manifestTopic{name, summary, page, example})
	}
	return topics
}

func (t manifestTopic) indentedExample() string {
	return strings.ReplaceAll("    "+strings.ReplaceAll(t.example, "\n", "\n    "), "    \n", "\n")
}

func manifestHelpText() string {
	var text strings.Builder
	text.WriteString("perigee.toml describes a function. Run \"perigee help manifest KEY\" for an example of a key or of one of\n" +
		"these topics, and \"perigee check\" to validate the file. Keys outside a [table] go at the top of the file.\n")
	for _, t := range manifestTopics() {
		fmt.Fprintf(&text, "\n    %-14s%s", t.name, t.summary)
	}
	return text.String()
}

// printManifestHelp prints the examples that use a key, which may be written as in sql.main or [[route]].
func printManifestHelp(w io.Writer, key string) error {
	key, _, _ = strings.Cut(strings.Trim(key, "[]"), ".")
	uses := regexp.MustCompile(`(?m)^(# )?\[*` + regexp.QuoteMeta(strings.ToValidUTF8(key, "?")) + `( +=|[.\]])`)
	topics := slices.DeleteFunc(manifestTopics(), func(t manifestTopic) bool { return t.name != key && !uses.MatchString(t.example) })
	if len(topics) == 0 {
		return usageErrorf("there is no example of %q: `perigee help manifest` lists the topics, and docs/reference/manifest.md has all keys", key)
	}
	for _, t := range topics {
		fmt.Fprintf(w, "%s, in perigee.toml:\n\n%s\n\nSee %s for more.\n\n", t.summary, t.indentedExample(), t.page)
	}
	return nil
}

// addDeclarationsToHelp shows in the help of a group such as `perigee sql` how to declare what it manages.
func addDeclarationsToHelp(root *cobra.Command) {
	for _, t := range manifestTopics() {
		for _, c := range root.Commands() {
			if c.Name() == t.name && c.HasSubCommands() {
				c.Long = strings.TrimSpace(c.Long + "\n\n" + t.summary + " is declared in perigee.toml, and takes effect with a deploy:\n\n" + t.indentedExample())
			}
		}
	}
}
