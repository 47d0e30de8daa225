package repo_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/inputs"
)

var (
	linkOf    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	headingOf = regexp.MustCompile(`(?m)^#+ (.+)$`)
	notInID   = regexp.MustCompile("[^a-z0-9 _-]")
	pageName  = regexp.MustCompile(`(?:^|[^/\w])((?:docs|bench)/[A-Za-z/-]+\.md(?:#[a-z0-9_-]+)?)`)
)

// manual holds the text of each page, by its path.
type manual map[string]string

func readManual(t *testing.T) manual {
	var pages []string
	for _, entry := range inputs.List(t, ".") {
		if filepath.Ext(entry.Name()) == ".md" {
			pages = append(pages, entry.Name())
		}
	}
	for _, pattern := range []string{".github/*.md", "docs/*.md", "docs/*/*.md", "bench/*.md", "bench/*/*.md"} {
		matches, _ := filepath.Glob(pattern)
		pages = append(pages, matches...)
	}

	m := manual{}
	for _, page := range pages {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		m[page] = string(b)
	}
	return m
}

// has reports whether PATH or PATH#ID exists. Headings have the IDs that GitHub gives them.
func (m manual) has(target string) bool {
	path, id, _ := strings.Cut(target, "#")
	if id == "" {
		_, err := os.Stat(path)
		return err == nil
	}
	return slices.ContainsFunc(headingOf.FindAllStringSubmatch(m[path], -1), func(h []string) bool {
		return id == strings.ReplaceAll(notInID.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-")
	})
}

// TestDocLinksResolve follows the links between pages, including links to headings.
func TestDocLinksResolve(t *testing.T) {
	m := readManual(t)
	for page, text := range m {
		for _, link := range linkOf.FindAllStringSubmatch(text, -1) {
			if strings.Contains(link[1], ":") { // another site
				continue
			}
			target := filepath.Join(filepath.Dir(page), link[1])
			if strings.HasPrefix(link[1], "#") {
				target = page + link[1]
			}
			if !m.has(target) {
				t.Errorf("%s: %s leads nowhere", page, link[1])
			}
		}
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	m := readManual(t)
	for page := range m {
		name, ok := strings.CutPrefix(page, "docs/")
		if ok && name != "README.md" && !strings.Contains(m["docs/README.md"], "]("+name+")") {
			t.Errorf("docs/README.md has no link to %s", name)
		}
	}
}

func TestPagesThatTheCodeNamesExist(t *testing.T) {
	m := readManual(t)
	skipped := []string{".git", "bin", "dist", "node_modules", "testdata"}
	sources := []string{".go", ".ts", ".js", ".py", ".sh", ".mk", ".toml", ".txt", ".yml", ".service", ".wit"}
	check := func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains(skipped, d.Name()):
			return fs.SkipDir
		case d.IsDir() || !slices.Contains(sources, filepath.Ext(path)):
			return nil
		}
		b, err := os.ReadFile(path)
		for line := range strings.Lines(string(b)) {
			if !strings.Contains(line, ".md") {
				continue
			}
			for _, name := range pageName.FindAllStringSubmatch(line, -1) {
				if !m.has(name[1]) {
					t.Errorf("%s names %s, which does not exist", path, name[1])
				}
			}
		}
		return err
	}
	for _, entry := range inputs.List(t, ".") {
		if slices.Contains(skipped, entry.Name()) {
			continue
		}
		if err := filepath.WalkDir(entry.Name(), check); err != nil {
			t.Fatal(err)
		}
	}
}
