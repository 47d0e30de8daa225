package project

import (
	"fmt"
	"path"
	"regexp"
	"slices"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

var (
	pagePattern       = regexp.MustCompile(`(?i)\.html?$`)
	loadedFilePattern = regexp.MustCompile(`(?i)<!--(?s:.*?)-->|<(?:script|link|img)\b[^>]*?\s(?:src|href)=["']?([^"'\s>?#]+)`)
)

// checkPageFiles refuses a page folder that would lack the files that its pages load.
func (p *Project) checkPageFiles() error {
	entries, err := p.pageFolderSelector().List(".")
	if err != nil {
		return err
	}

	// These files are left out only because of their place: packages, and what Git ignores.
	var pages []string
	steps := map[string]string{} // by the name of what is left out
	for _, e := range entries {
		switch {
		case e.Reason == "" && pagePattern.MatchString(e.Name):
			pages = append(pages, e.Name)
		case e.Reason == selection.Gitignored:
			steps[e.Name] = fmt.Sprintf("Git ignores it: add the line !/%s to %s, or omit the ! if it is private", e.Name, selection.IgnoreFile)
		case e.Reason == selection.Unwanted && path.Base(e.Name) == "node_modules":
			steps[e.Name] = "it is in a package: copy it out of node_modules, and load the copy"
		}
	}
	if len(steps) == 0 {
		return nil
	}

	for _, page := range pages {
		for _, file := range p.filesLoadedBy(page) {
			for name := file; name != "."; name = path.Dir(name) {
				if steps[name] != "" {
					return fmt.Errorf("%s loads %s, which is not published because %s", page, file, steps[name])
				}
			}
		}
	}
	return nil
}

// filesLoadedBy returns the project's files that a page names as scripts, styles or images.
func (p *Project) filesLoadedBy(page string) (files []string) {
	text, _ := p.readStatic(page) // an unreadable page loads nothing
	for _, m := range loadedFilePattern.FindAllSubmatch(text, -1) {
		switch target := string(m[1]); {
		case target == "": // a comment
		case path.IsAbs(target):
			files = append(files, path.Clean(target)[1:])
		default:
			files = append(files, path.Join("/", path.Dir(page), target)[1:])
		}
	}
	return slices.DeleteFunc(files, func(file string) bool { return !exists(p.Dir, file) })
}
