package source

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/cluster/backupscan"
)

// maxIncludedBytes bounds the files that node:fs can read, because they are held in the function's memory.
const maxIncludedBytes = 16 << 20

// includedFile is a file as js/node/internal/filesystem.ts expects it.
type includedFile struct {
	Content  []byte `json:"base64"`
	Modified int64  `json:"modified"` // Unix time in milliseconds; static file servers derive ETags from it
}

// guestPath returns the path that the program sees for a file. The function's folder is the root directory.
func (p *resolver) guestPath(file string) string {
	rel, _ := filepath.Rel(p.dir, file) // cannot fail: both paths are absolute
	return path.Join("/", filepath.ToSlash(rel))
}

// listIncluded expands Options.Include to files. Hidden files are left out unless they are listed themselves.
func listIncluded(dir string, names []string) (files []string, err error) {
	for _, name := range names {
		top := filepath.Join(dir, name)
		err := filepath.WalkDir(top, func(file string, e fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			hidden := file != top && strings.HasPrefix(e.Name(), ".") && e.Name() != ".well-known"
			if hidden && e.IsDir() {
				return fs.SkipDir
			}
			if !hidden && !e.IsDir() {
				files = append(files, file)
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("include %s: %w", name, err)
		}
	}
	return files, nil
}

// includedFilesModule returns the module that holds the contents of the included files.
func (p *resolver) includedFilesModule() (string, error) {
	files, size := map[string]includedFile{}, -p.foundBytes // found files have their own limit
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
		if backupscan.File(file) {
			return "", fmt.Errorf("cannot include %s, which %s: %s", file, backupscan.Reason, backupscan.Advice)
		}
		size += info.Size()
		if size > maxIncludedBytes {
			return "", fmt.Errorf(`the included files exceed %d MiB: in perigee.toml, serve static files with "files" and list only the others in "include"`, maxIncludedBytes>>20)
		}
		content, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		files[p.guestPath(file)] = includedFile{content, info.ModTime().UnixMilli()}
	}
	text, err := json.Marshal(files)
	return "export default " + string(text), err
}
