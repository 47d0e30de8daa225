// Command site prepares the manual for mdBook. `make site` runs it.
//
// The pages are written to be read in the repository. This command copies them into one tree, adjusts the links that
// leave docs/, and derives the navigation from docs/README.md.
package main

import (
	"flag"
	"io/fs"
	"log"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const indexPage = "docs/README.md"

var (
	patterns = []string{"*.md", "docs/*.md", "docs/*/*.*", "bench/*.md", "bench/*/*.md"}

	// relativeLink matches the target of a link up to its fragment. A target with a colon is on another site.
	relativeLink = regexp.MustCompile(`\]\(([^)\s:#]+)([)#])`)
	titleLine    = regexp.MustCompile(`(?m)^# .*\n`)
	indexEntry   = regexp.MustCompile(`(?m)^- \[[^]]+\]\([^)#]+\.md\)`)
)

// site is a set of files, named by their paths in the repository.
type site struct {
	repository fs.FS
	files      []string
	sourceURL  string // where links to all other files lead
}

func main() {
	root := flag.String("root", ".", "the repository's directory")
	out := flag.String("out", "", "the directory for mdBook's sources")
	sourceURL := flag.String("source-url", "", "the URL at which the repository's files can be read")
	flag.Parse()
	log.SetFlags(0)
	if *out == "" || *sourceURL == "" {
		log.Fatal("site: -out and -source-url are required")
	}

	s := site{repository: os.DirFS(*root), sourceURL: strings.TrimSuffix(*sourceURL, "/")}
	for _, pattern := range patterns {
		matches, _ := fs.Glob(s.repository, pattern) // only a malformed pattern fails
		s.files = append(s.files, matches...)
	}
	if err := s.write(*out); err != nil {
		log.Fatalf("site: %v", err)
	}
}

func (s site) write(dir string) error {
	contents := map[string]string{}
	for _, file := range s.files {
		data, err := fs.ReadFile(s.repository, file)
		if err != nil {
			return err
		}

		text := string(data)
		if path.Ext(file) == ".md" {
			text = s.addSourceLink(file, s.adjustLinks(file, text))
		}
		contents[sitePath(file)] = text
	}
	contents["SUMMARY.md"] = s.navigation(contents)

	for name, text := range contents {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func (s site) adjustLinks(page, text string) string {
	toRoot := strings.Repeat("../", strings.Count(sitePath(page), "/"))
	return relativeLink.ReplaceAllStringFunc(text, func(link string) string {
		parts := relativeLink.FindStringSubmatch(link)
		target, end := path.Join(path.Dir(page), parts[1]), parts[2]
		if slices.Contains(s.files, target) {
			return "](" + toRoot + sitePath(target) + end
		}
		return "](" + s.sourceURL + "/" + target + end
	})
}

// addSourceLink puts the page's path below its title. Messages name pages by that path, so the search must find it.
func (s site) addSourceLink(page, text string) string {
	heading := titleLine.FindString(text)
	link := "\n<small>[" + page + "](" + s.sourceURL + "/" + page + ")</small>\n"
	return strings.Replace(text, heading, heading+link, 1)
}

// navigation returns mdBook's table of contents, with a part for each section of the index that lists pages.
func (s site) navigation(contents map[string]string) string {
	summary := "# Summary\n\n[The Perigee manual](index.md)\n"
	for section := range strings.SplitSeq(contents[sitePath(indexPage)], "\n## ") {
		if entries := indexEntry.FindAllString(section, -1); len(entries) > 0 {
			summary += "\n# " + title(section) + "\n\n" + strings.Join(entries, "\n") + "\n"
		}
	}

	// mdBook builds only the pages that are listed, and links lead to the others too.
	summary += "\n# More\n\n"
	for _, file := range s.files {
		page := sitePath(file)
		if path.Ext(page) != ".md" || strings.Contains(summary, "]("+page+")") {
			continue
		}

		// Some benchmarks have the same title as a guide.
		label := title(contents[page])
		if strings.HasPrefix(file, "bench/") {
			label = "Benchmarks: " + label
		}
		summary += "- [" + label + "](" + page + ")\n"
	}
	return summary
}

// sitePath puts docs/ at the root of the site, and everything else below project/.
func sitePath(file string) string {
	if path.Base(file) == "README.md" {
		file = path.Join(path.Dir(file), "index.md")
	}
	if name, ok := strings.CutPrefix(file, "docs/"); ok {
		return name
	}
	return "project/" + file
}

func title(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return strings.TrimPrefix(line, "# ")
}
