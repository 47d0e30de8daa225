package source

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Packages read their own templates, fonts and tables, and apps load every script in a folder such as models. The bundler
// adds the files that a module names next to its own location, as if the manifest included them. From the project itself
// this step only adds scripts. Its other files may be private, so namedfiles.go has stricter rules for them.

// The limits on those files, which are held in memory. Files beyond them must be listed under include.
const (
	maxFoundBytesPerPath = 2 << 20
	maxFoundBytes        = 6 << 20
)

var (
	// locatedPathPattern captures the literal parts of a path that starts at the module's location.
	locatedPathPattern = regexp.MustCompile(`(?:__dirname\d*|import\$meta\d*\.dirname)(?:((?:(?:,| \+)\s+"[^"\n]*")+)|\}(/[^$\x60\n]*))` +
		`|__require\.resolve\(("\.[^"\n]*")|new URL\(("[^"\n]*"), import\$meta`)
	listsOwnFolderPattern  = regexp.MustCompile(`readdir(Sync)?\)?\((\w+\.\w+\()?__dirname\d*\)?[,)]`)
	passesOwnFolderPattern = regexp.MustCompile(`[(,]\s*__dirname\d*\)`)
	computedResolvePattern = regexp.MustCompile(`__require\.resolve\([^"]`)
	relativeStringPattern  = regexp.MustCompile(`"(\.\.?/[^"\n]*)"`)
	stringPartPattern      = regexp.MustCompile(`(,?)\s*"([^"\n]*)"`)

	scriptFilePattern = regexp.MustCompile(`\.[cm]?js$`)
	// sourceFilePattern matches the files of a package that are not its data.
	sourceFilePattern = regexp.MustCompile(`\.([cm]?[jt]sx?|md|flow)$`)
	// unreadFilePattern matches the files of a package that only tools read.
	unreadFilePattern = regexp.MustCompile(`\.(map|d\.[cm]?ts|node|exe)$`)
)

// namedPaths returns the paths, relative to its folder, that the bundled code of a module builds from its location.
func namedPaths(code []byte) (paths []string) {
	if !slices.ContainsFunc([]string{"__dirname", "import$meta", "__require.resolve"}, func(word string) bool { return bytes.Contains(code, []byte(word)) }) {
		return nil
	}
	for _, m := range locatedPathPattern.FindAllSubmatch(code, -1) {
		paths = append(paths, string(m[2])+joinStringParts(slices.Concat(m[1], m[3], m[4])))
	}
	if listsOwnFolderPattern.Match(code) {
		paths = append(paths, ".")
	}
	if computedResolvePattern.Match(code) {
		for _, m := range relativeStringPattern.FindAllSubmatch(code, -1) {
			paths = append(paths, string(m[1]))
		}
	}
	return paths
}

// joinStringParts joins the string literals in a list of arguments or in a concatenation to a path.
func joinStringParts(code []byte) (name string) {
	for _, part := range stringPartPattern.FindAllSubmatch(code, -1) {
		name += strings.Repeat("/", len(part[1])) + string(part[2])
	}
	return name
}

// addFilesReadBy makes the files that a module names readable, and returns them. computes reports whether the module
// requires or resolves computed names.
func (p *resolver) addFilesReadBy(file string, code []byte, computes bool) (files []string) {
	isPackage, home := inNodeModules(file), p.packageDir(file)
	if !isPackage && !computes {
		return nil
	}
	names := namedPaths(code)

	// A package may pass its folder to a function that lists it. The top folder is more often passed to find an addon.
	mayListFolder := isPackage && (filepath.Dir(file) != home || bytes.Contains(code, []byte("readdir")))
	needsOnlyData := mayListFolder && !slices.Contains(names, ".") && passesOwnFolderPattern.Match(code)
	if needsOnlyData {
		names = append(names, ".")
	}

	for _, name := range names {
		target := filepath.Join(filepath.Dir(file), name)
		if isFile(target+".js") && !isFile(target) {
			target += ".js"
		}
		if !Contains(home, target) || (target == home && name != ".") || (!isPackage && assetFolderPattern.MatchString(p.guestPath(target)+"/")) {
			continue
		}
		sizes, total := p.listFoundFiles(target, isPackage)
		if total > maxFoundBytesPerPath {
			continue
		}
		for _, found := range sizes {
			if needsOnlyData && name == "." && sourceFilePattern.MatchString(found.path) {
				continue
			}
			if !slices.Contains(p.foundFiles, found.path) && !slices.Contains(p.includedFiles, found.path) {
				if p.foundBytes+found.size > maxFoundBytes {
					continue
				}
				p.foundFiles, p.foundBytes = append(p.foundFiles, found.path), p.foundBytes+found.size
			}
			files = append(files, found.path)
		}
	}
	return files
}

type foundFile struct {
	path string
	size int64
}

// listFoundFiles lists the regular files at or below a path, without hidden files and other packages.
func (p *resolver) listFoundFiles(top string, isPackage bool) (files []foundFile, total int64) {
	_ = filepath.WalkDir(top, func(file string, e fs.DirEntry, err error) error { // a path that does not exist has no files
		if err != nil || total > maxFoundBytesPerPath {
			return fs.SkipAll
		}
		skipped := strings.HasPrefix(e.Name(), ".") || e.Name() == "node_modules"
		if skipped && e.IsDir() {
			return fs.SkipDir
		}
		if skipped || !e.Type().IsRegular() || unreadFilePattern.MatchString(file) || (!isPackage && !scriptFilePattern.MatchString(file)) {
			return nil
		}
		if info, err := os.Stat(file); err == nil && p.checkInsideProject(file) == nil {
			files, total = append(files, foundFile{file, info.Size()}), total+info.Size()
		}
		return nil
	})
	return files, total
}
