package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// websiteRecipes returns the part of the page between its title and its reference.
func websiteRecipes(t *testing.T) string {
	page, err := os.ReadFile("../../docs/write/websites.md")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(page), "\n\n")
	text, _, _ = strings.Cut(text, "## Reference\n")
	return text
}

func TestWebsitesHelpMatchesManual(t *testing.T) {
	link := regexp.MustCompile(`\[([^\]]+)\]\([^)]+\)`)
	var help strings.Builder
	inCode := false
	for line := range strings.Lines(websiteRecipes(t)) {
		switch {
		case strings.HasPrefix(line, "```"):
			inCode = !inCode
		case inCode && line != "\n":
			help.WriteString("    " + line)
		case strings.HasPrefix(line, "## "):
			help.WriteString(strings.ToUpper(line[len("## "):]))
		default:
			help.WriteString(wrapHelpParagraph(link.ReplaceAllString(line, "$1")))
		}
	}
	help.WriteString("See docs/write/websites.md for more.\n")

	if *updateReference {
		write(t, "helpwebsites.txt", help.String())
	} else if help.String() != websitesHelpText {
		t.Error("helpwebsites.txt is stale: run `go generate ./cmd/perigee`")
	}
}

// wrapHelpParagraph breaks a paragraph into lines, but never within a code span.
func wrapHelpParagraph(text string) string {
	const width = 100
	var wrapped, line string
	for _, word := range regexp.MustCompile("(?:`[^`]*`|\\S)+").FindAllString(text, -1) {
		if len(line)+len(word) >= width {
			wrapped, line = wrapped+line+"\n", ""
		}
		line = strings.TrimSpace(line + " " + word)
	}
	return wrapped + line + "\n"
}
