package source

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// maxIncludedBytes bounds the files that node:fs can read, because they are held in the function's memory.
const maxIncludedBytes = 8 << 20

// includedFile is a file as js/node/internal/filesystem.ts expects it.
type includedFile struct {
	Content  []byte `json:"base64"`
	Modified int64  `json:"modified"` // Unix time in milliseconds; static file servers derive ETags from it
}

// guestPath returns the path that the program sees for a file. The function's folder is the root directory.
func (p *resolver) guestPath(file string) string {
	rel, _ := filepath.Rel(p.dir, file) // both are absolute
	return path.Join("/", filepath.ToSlash(rel))
}

// includedModule returns the module that holds the files of Options.Include, and records them as inputs. Hidden files
// such as .env are left out unless they are listed themselves.
func (p *resolver) includedModule() (string, error) {
	files, size := map[string]includedFile{}, int64(0)
	p.included = nil
	add := func(file string) error {
		if err := p.inside(file); err != nil {
			return err
		}
		info, err := os.Stat(file)
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() {
			return fmt.Errorf("%s is not a regular file: if it is a link to a folder, include that folder instead", file)
		}
		if size += info.Size(); size > maxIncludedBytes {
			return fmt.Errorf(`the included files exceed %d MiB: in perigee.toml, serve static files with "files" and list only the others in "include"`, maxIncludedBytes>>20)
		}
		content, err := os.ReadFile(file)
		files[p.guestPath(file)] = includedFile{content, info.ModTime().UnixMilli()}
		p.included = append(p.included, file)
		return err
	}
	for _, name := range p.include {
		top := filepath.Join(p.dir, name)
		err := filepath.WalkDir(top, func(file string, e fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			hidden := file != top && strings.HasPrefix(e.Name(), ".") && e.Name() != ".well-known"
			switch {
			case hidden && e.IsDir():
				return fs.SkipDir
			case hidden || e.IsDir():
				return nil
			}
			return add(file)
		})
		if err != nil {
			return "", fmt.Errorf("include %s: %w", name, err)
		}
	}
	text, err := json.Marshal(files)
	return "export default " + string(text), err
}
