package source

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

// NamedFiles says what happens to the project's files whose paths its own code spells out, as in
// path.join(__dirname, 'about.html').
type NamedFiles int

// The values of NamedFiles.
const (
	IgnoreNamedFiles NamedFiles = iota // the program's platform has no file system
	ReportNamedFiles                   // warn about those that the bundle lacks
	BundleNamedFiles                   // add those that package selection allows, and warn about the others
)

const fileSystemModule = "js/node/internal/filesystem.ts"

var (
	// workingPathPattern captures the literal parts of a path that starts at the working directory.
	workingPathPattern = regexp.MustCompile(`\bcwd\)?\(\)(?:((?:(?:,| \+)\s+"[^"\n]*")+)|\}(/[^$\x60\n]*))` +
		`|path\d*(?:_default|\.default)?\.(?:join|resolve)\)?\(\s*("[^"/\n][^"\n]*"(?:,\s+"[^"\n]*")*)`)

	// openedPathPattern captures a relative path that is passed directly to a function that reads files.
	openedPathPattern = regexp.MustCompile(`\b(?:(?:read(?:File|TextFile|dir|Dir)(?:Sync)?|createReadStream|sendFile|download|static|serveStatic)\d*\)?\(\s*` +
		`|serveStatic\d*\)?\(\{\s*(?:root|path): )["\x60]([^"\x60$/\n][^"\x60$\n]*)`)

	servesOwnFolderPattern = regexp.MustCompile(`\.static\((?:[\w.]+\()?(?:__dirname\d*|"\./?"|[\w.]+\.cwd\(\))\)`)
)

// ownCode returns the value of Program.OwnCode.
func (p *resolver) ownCode(program *Program) map[string][]byte {
	modules := map[string][]byte{}
	for file, code := range p.fileSections(program) {
		if !inNodeModules(file) {
			name, _ := filepath.Rel(p.dir, file) // cannot fail: both paths are absolute
			name = filepath.ToSlash(name)
			modules[name] = append(modules[name], code...)
		}
	}
	return modules
}

// addNamedFiles makes the named files readable, and reports whether the program has to be bundled again. It warns about
// the files that stay out.
func (p *resolver) addNamedFiles(program *Program, mode NamedFiles) bool {
	if mode == IgnoreNamedFiles || !program.hasModule(fileSystemModule) {
		return false
	}

	var names []string
	for module, code := range program.OwnCode {
		names = append(names, p.pathsNamedBy(filepath.Join(p.dir, module), code)...)
		if mode == BundleNamedFiles && servesOwnFolderPattern.Match(code) {
			program.Notes = append(program.Notes, module+" serves a folder of source code, which is not deployed as a whole: "+
				"list the files that clients need under include in perigee.toml")
		}
	}
	if slices.ContainsFunc(program.Inputs, isConfigPackage) {
		names = append(names, "config")
	}
	slices.Sort(names)

	known := len(p.foundFiles)
	var notable []selection.Entry
	for _, name := range slices.Compact(names) {
		notable = append(notable, p.addNamedPath(program, name, mode)...)
	}

	if list := selection.Describe(notable); list != "" {
		program.Notes = append(program.Notes, "the code names files that are not deployed: "+list+
			"; set include in perigee.toml to all files that it reads, pass credentials as secrets, and list unused files in .perigeeignore")
	}
	return len(p.foundFiles) > known
}

// isConfigPackage reports whether a file is the npm package config, which reads the folder of that name and works without it.
func isConfigPackage(file string) bool {
	return strings.Contains(filepath.ToSlash(file), "/node_modules/config/")
}

// pathsNamedBy returns the paths in a module's code, relative to the project.
func (p *resolver) pathsNamedBy(file string, code []byte) (names []string) {
	add := func(base, name string) {
		// A parent of the module is the start of a longer path. Taking it literally would deploy all source code.
		if target := filepath.Join(base, name); Contains(p.dir, target) && !Contains(target, file) {
			names = append(names, strings.TrimPrefix(p.guestPath(target), "/"))
		}
	}

	for _, name := range namedPaths(code) {
		add(filepath.Dir(file), name)
	}
	for _, m := range workingPathPattern.FindAllSubmatch(code, -1) {
		add(p.dir, string(m[2])+joinStringParts(slices.Concat(m[1], m[3])))
	}
	for _, m := range openedPathPattern.FindAllSubmatch(code, -1) {
		add(p.dir, string(m[1]))
		add(filepath.Dir(file), string(m[1])) // as with sendFile(name, { root: __dirname })
	}
	return names
}

// addNamedPath adds the files at or below a path, and returns those that it leaves out or that a new function would.
func (p *resolver) addNamedPath(program *Program, name string, mode NamedFiles) (notable []selection.Entry) {
	// If a directory has an included file, the manifest has chosen among its files.
	target := filepath.Join(p.dir, name)
	if slices.ContainsFunc(p.includedFiles, func(file string) bool { return Contains(target, file) }) {
		return nil
	}

	var files []string
	var size int64
	for _, e := range p.selector.Find(name) {
		file := filepath.Join(p.dir, e.Name)
		_, isInput := slices.BinarySearch(program.Inputs, file)
		switch {
		case isInput && IsJavaScript(file), slices.Contains(p.foundFiles, file):
		case e.Reason != "":
			notable = append(notable, e)
		default:
			files = append(files, file)
			size += e.Size
		}
	}

	switch {
	case len(files) == 0:
	case mode == ReportNamedFiles:
		notable = append(notable, selection.Entry{Name: name, Reason: "not under include"})
	case p.foundBytes+size > maxFoundBytes:
		notable = append(notable, selection.Entry{Name: name, Reason: fmt.Sprintf("beyond the %d MiB that are added automatically", maxFoundBytes>>20)})
	default:
		p.foundFiles = append(p.foundFiles, files...)
		p.foundBytes += size
	}
	return notable
}
