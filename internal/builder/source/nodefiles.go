package source

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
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
	files, size := map[string]includedFile{}, int64(0)
	for _, file := range p.includedFiles {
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
		if size += info.Size(); size > maxIncludedBytes {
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

var (
	// viewEngines are the packages that Express requires by the extension of a template.
	viewEngines = []string{"ejs", "hbs", "hjs", "jade", "pug", "twig"}

	moduleFilePattern = regexp.MustCompile(`\.([cm]?js|json)$`)
	// assetFolderPattern matches folders whose scripts are meant for browsers, and might not bundle.
	assetFolderPattern = regexp.MustCompile(`/(assets|browser|client|public|static|templates|views|www)/`)
)

// dynamicRequireModule returns the table of the modules that a Node.js program can require by a computed name: the included
// modules, as used by plugin loaders, and the view engines that the project depends on.
func (p *resolver) dynamicRequireModule() (string, error) {
	text := "export default new Map([\n"
	add := func(name, module string) {
		text += fmt.Sprintf("[%s, () => require(%s)],\n", quoteJS(name), quoteJS(module))
	}
	for _, file := range p.includedFiles {
		if name := p.guestPath(file); moduleFilePattern.MatchString(name) && !assetFolderPattern.MatchString(name) {
			add(name, "."+name)
		}
	}
	var project struct{ Dependencies map[string]any }
	_ = strict.ReadJSONC(filepath.Join(p.dir, "package.json"), &project) // the file is optional, and esbuild reports syntax errors
	for _, name := range viewEngines {
		if project.Dependencies[name] != nil {
			add(name, name)
		}
	}
	return text + "]);", nil
}
