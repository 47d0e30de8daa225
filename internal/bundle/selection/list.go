package selection

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// ForLayout returns the selector for questions about a project's layout, whose answers must be the same on every machine.
func ForLayout(dir string, c *Cache) Selector {
	return Selector{Dir: dir, OwnRules: true, Cache: c, exactCase: true}
}

// Find lists a path that no configuration names, such as one in a program's code. Dir must be absolute. A path that is
// missing or outside the project has no entries.
func (s Selector) Find(top string) []Entry {
	return s.find(top, nil)
}

// FindFirst returns the first entry of Find that matches, and reads no later file.
func (s Selector) FindFirst(top string, matches func(Entry) bool) (first Entry, found bool) {
	s.find(top, func(e Entry) bool {
		if found = matches(e); found {
			first = e
		}
		return found
	})
	return first, found
}

// GitignoredPart returns the path itself or the parent that Git ignores, or "".
func (s Selector) GitignoredPart(top string) string {
	// Such a path is the only entry.
	e, _ := s.FindFirst(top, func(Entry) bool { return true })
	if e.Reason != Gitignored || !isWithin(top, e.Name) {
		return ""
	}
	return e.Name
}

func (s Selector) find(top string, isLast func(Entry) bool) []Entry {
	if !filepath.IsLocal(top) {
		return nil
	}

	s.Use, s.lenient = Guessed|Tracked, true
	entries, _ := s.list(top, isLast)
	return entries
}

// List returns the files at or below a clean path of the project, and the directories that are left out. It follows no
// link below the path. If a parent of a guessed path is left out, that parent is the only entry.
func (s Selector) List(top string) ([]Entry, error) { return s.list(top, nil) }

func (s Selector) list(top string, isLast func(Entry) bool) (_ []Entry, err error) {
	top = filepath.ToSlash(top) // otherwise the rules of its parents would be skipped on Windows
	if _, err := os.Lstat(filepath.Join(s.Dir, top)); err != nil {
		return nil, err
	}

	if s.is(Public) && IsNodeDataDir(filepath.Join(s.Dir, top)) {
		return nil, fmt.Errorf("%s is a node's data directory, which holds its keys: move the site to a directory of its own", top)
	}
	if s.is(Public | Mounted) {
		if s.assets, err = s.readAssetRules(top); err != nil {
			return nil, err
		}
	}

	if s, err = s.InRepository().withOuterRules(top); err != nil {
		return nil, err
	}

	w := walker{top: top, isLast: isLast}
	err = w.visitDir(s, ".")
	if err != nil || !s.is(Public) || len(w.hidden) == 0 {
		return w.entries, err
	}

	var mentioned map[string]bool
	s.loaded, mentioned = s.findHiddenFiles(top, w.entries)
	if len(s.loaded) > 0 {
		w = walker{top: top}
		err = w.visitDir(s, ".")
	}

	for _, i := range w.hidden {
		if e := &w.entries[i]; mentioned[e.Name] {
			e.Reason = Hidden
		}
	}
	return w.entries, err
}

// walker descends from the project to top, because the ignore files on the way apply too, and then lists everything.
type walker struct {
	top     string
	isLast  func(Entry) bool // optional; ends the walk with fs.SkipAll
	entries []Entry
	hidden  []int // the indexes of the entries that are Unwanted because they are hidden
}

func (w *walker) visitDir(s Selector, dir string) error {
	onDisk := filepath.Join(s.Dir, dir)
	s, err := s.Enter(onDisk, dir)
	if err != nil {
		return err
	}

	if !isWithin(dir, w.top) {
		next, _, _ := strings.Cut(strings.TrimPrefix(w.top, prefixOf(dir)), "/")
		return w.visit(s, prefixOf(dir)+next)
	}

	children, err := os.ReadDir(onDisk)
	if err != nil {
		return err
	}
	for _, child := range children {
		if err := w.visit(s, prefixOf(dir)+child.Name()); err != nil {
			return err
		}
	}
	return nil
}

func (w *walker) visit(s Selector, name string) error {
	// A directory that the configuration names may be hidden or behind a link.
	leadsToTop := isWithin(w.top, name)
	if leadsToTop && !s.is(Guessed) && (name != w.top || s.is(Public|Mounted)) {
		return w.visitDir(s.inside(name), name)
	}

	file := filepath.Join(s.Dir, name)
	info, err := os.Lstat(file)
	if os.IsNotExist(err) {
		return nil // the file has just been removed
	}
	if err != nil {
		return err
	}

	e := s.Decide(file, name, info)
	if e.Reason == Hidden && !leadsToTop {
		e.Reason = Unwanted // nobody has asked for it, so it needs no warning
		w.hidden = append(w.hidden, len(w.entries))
	}

	leadsToNamed := e.Reason == Ignored && slices.ContainsFunc(s.Named, func(named string) bool { return isWithin(named, name) })
	if info.IsDir() && (e.Reason == "" || leadsToNamed) {
		s.inHiddenDir = s.loaded[name] && s.isHidden(name) && !s.overridesGuesses(name, true)
		return w.visitDir(s.inside(name), name)
	}
	w.entries = append(w.entries, e)
	if w.isLast != nil && w.isLast(e) {
		return fs.SkipAll
	}
	return nil
}

func isWithin(name, dir string) bool {
	return name == dir || strings.HasPrefix(name, prefixOf(dir))
}
