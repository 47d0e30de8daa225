package source

import (
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

// MaxIncludedBytes bounds the files that node:fs can read, because they are held in the function's memory.
const MaxIncludedBytes = 16 << 20

// guestPath returns the path that the program sees for a file. The function's folder is the root directory.
func (p *resolver) guestPath(file string) string {
	rel, _ := filepath.Rel(p.dir, file) // cannot fail: both paths are absolute
	return path.Join("/", filepath.ToSlash(rel))
}

// listIncluded expands Options.Include to files. Hidden files and credentials are left out unless the manifest names them.
func listIncluded(dir string, o Options) (files, warnings []string, _ error) {
	selector := o.Selector
	selector.Dir, selector.Use = dir, selection.Included

	var entries []selection.Entry
	for _, name := range o.Include {
		// The rules apply to the names on the disk, and the program expects those of the manifest.
		name = path.Clean(name)
		onDisk := selection.DiskSpelling(os.DirFS(dir), name)
		if slices.Contains(selector.Named, name) {
			selector.Named = append(slices.Clip(selector.Named), onDisk)
		}

		found, err := selector.List(onDisk)
		if err != nil {
			return nil, nil, fmt.Errorf("include %s: %w", name, err)
		}
		for _, e := range found {
			if e.Reason == "" {
				files = append(files, filepath.Join(dir, strings.Replace(e.Name, onDisk, name, 1)))
			}
		}
		entries = append(entries, found...)
	}
	return files, selector.Warnings(entries), nil
}

// includedFilesModule returns the module that holds the contents of the included files, in base64. It omits their times,
// so that every checkout gives the same bundle.
func (p *resolver) includedFilesModule() (string, error) {
	files, size := map[string][]byte{}, -p.foundBytes // found files have their own limit
	for _, file := range slices.Concat(p.foundFiles, p.includedFiles) {
		if err := p.checkInsideProject(file); err != nil {
			return "", err
		}
		info, err := os.Stat(file)
		if err != nil {
			return "", err
		}
		if !info.Mode().IsRegular() {
			return "", fmt.Errorf("cannot include %s, which is not a regular file: if it is a link to a folder, include that folder instead", file)
		}
		if selection.IsBackupFile(file) {
			return "", fmt.Errorf("cannot include %s, which %s: %s", file, selection.BackupReason, selection.BackupAdvice)
		}
		size += info.Size()
		if size > MaxIncludedBytes {
			return "", fmt.Errorf(`the included files exceed %d MiB: in perigee.toml, serve static files with "files" and list only the others in "include"`, MaxIncludedBytes>>20)
		}
		content, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		files[p.guestPath(file)] = content
	}
	text, err := json.Marshal(files)
	return "export default " + string(text), err
}
