package image

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

// filter applies the selector and .dockerignore to the added folder.
type filter struct {
	add       string
	selectors map[string]selection.Selector // by directory, relative to the folder
	docker    *dockerIgnore
	notable   []selection.Entry // the decisions that may need a warning

	baseImage, layerCache fs.FileInfo // either may be inside the folder
}

func (p *packer) newFilter(docker *dockerIgnore) (*filter, error) {
	f := &filter{
		add:       path.Clean(p.container.Add),
		selectors: map[string]selection.Selector{},
		docker:    docker,
	}

	local, _ := LocalPath(p.dir, p.container.Image)
	f.baseImage, _ = os.Stat(local) // nil for an image in a registry
	f.layerCache, _ = os.Stat(string(p.cache))

	outer, err := selection.Selector{Dir: p.dir, Use: selection.Image}.WithOuterRules()
	if err != nil {
		return nil, err
	}

	dir := "."
	for segment := range strings.SplitSeq(f.add, "/") {
		if outer, err = outer.Enter(filepath.Join(p.dir, dir), dir); err != nil {
			return nil, err
		}
		dir = path.Join(dir, segment)
	}
	f.selectors["."] = outer
	return f, nil
}

// enter reads the ignore file of a directory in the folder.
func (f *filter) enter(onDisk, dir string) (err error) {
	f.selectors[dir], err = f.selectors[path.Dir(dir)].Enter(onDisk, path.Join(f.add, dir))
	return err
}

// skips reports whether an entry is left out.
func (f *filter) skips(file string, e entry) bool {
	if os.SameFile(e.FileInfo, f.baseImage) || os.SameFile(e.FileInfo, f.layerCache) {
		return true
	}

	selector, name := f.selectors[path.Dir(e.path)], path.Join(f.add, e.path)
	decision := selector.Decide(file, name, e)
	if decision.Reason == "" && !decision.Requested && !selector.RequestsParent(name) && f.docker.skips(e) {
		return true
	}

	if decision.Reason != "" {
		f.notable = append(f.notable, decision)
	}
	return decision.Reason != ""
}

func (f *filter) notes() (notes []string) {
	for _, e := range f.notable {
		switch e.Reason {
		case selection.Backup:
			notes = append(notes, fmt.Sprintf("%s is left out, because it %s: %s", e.Name, selection.BackupReason, selection.BackupAdvice))
		case selection.Credentials, selection.NodeData:
			notes = append(notes, fmt.Sprintf("%s is left out, because it may contain credentials: use secrets, or write !%[1]s in %s", e.Name, selection.IgnoreFile))
		}
	}
	return notes
}
