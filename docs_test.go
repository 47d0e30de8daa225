package perigee_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	linkOf    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	headingOf = regexp.MustCompile(`(?m)^#+ (.+)$`)
	notInID   = regexp.MustCompile("[^a-z0-9 _-]")
)

// TestDocLinksResolve follows the links between pages, including links to headings.
func TestDocLinksResolve(t *testing.T) {
	pages, _ := filepath.Glob("*.md")
	more, _ := filepath.Glob("docs/*.md")
	text := map[string]string{}
	headings := map[string]bool{} // "PAGE#ID", as GitHub names them
	for _, page := range append(pages, more...) {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		text[page] = string(b)
		for _, h := range headingOf.FindAllStringSubmatch(text[page], -1) {
			headings[page+"#"+strings.ReplaceAll(notInID.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-")] = true
		}
	}
	for page := range text {
		for _, link := range linkOf.FindAllStringSubmatch(text[page], -1) {
			if strings.Contains(link[1], ":") { // another site
				continue
			}
			path, id, _ := strings.Cut(link[1], "#")
			to := page
			if path != "" {
				to = filepath.Join(filepath.Dir(page), path)
			}
			if _, err := os.Stat(to); err != nil || id != "" && !headings[to+"#"+id] {
				t.Errorf("%s: %s leads nowhere", page, link[1])
			}
		}
	}
}
