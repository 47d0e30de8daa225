package source

import (
	"bytes"
	"fmt"
	"iter"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// A Node.js program can require a module by a name that it computes. The bundler cannot know that name, so it adds the
// modules that the program is likely to ask for. Such a guess never fails a build: a module that cannot be bundled throws
// when it is required.

// maxGuessedPackageBytes keeps tools such as compilers out of a bundle that merely mentions them.
const maxGuessedPackageBytes = 4 << 20

// expressViewFile has the only computed require of Express, which loads nothing but view engines.
const expressViewFile = "/node_modules/express/lib/view.js"

// computedModule is an entry of the table in js/node/internal/require.ts.
type computedModule struct {
	file    string // an absolute path, or the name of a built-in module with the prefix node:
	problem string // why it cannot be loaded, or ""
}

var (
	moduleFilePattern = regexp.MustCompile(`\.([cm]?js|json)$`)
	// assetFolderPattern matches folders whose scripts are meant for browsers.
	assetFolderPattern = regexp.MustCompile(`/(assets|browser|client|public|static|templates|views|www)/`)

	// viewEngines are the packages that Express requires by the extension of a template.
	viewEngines = []string{"ejs", "hbs", "hjs", "jade", "pug", "twig"}
	// viewEnginePattern matches the setting of Express. Its group is the value, if that is a literal.
	viewEnginePattern = regexp.MustCompile(`"view engine", (?:"\.?([^"]*)")?`)

	// computedRequirePattern matches the uses of require that esbuild could not follow.
	computedRequirePattern = regexp.MustCompile(`\b__require(?:\([^"]|\("[^"]*" \+|\.resolve\(|[,;)\n])|\.require\(`)
	// opaqueRequirePattern matches a require of a variable or a property, whose value may come from a setting.
	opaqueRequirePattern = regexp.MustCompile(`\b__require\([\w$.\[\]"]+( \|\| .*)?\)`)
	// requirePrefixPattern matches the start of a computed package name, as in require('passport-' + name).
	requirePrefixPattern = regexp.MustCompile(`\b__require\((?:"([@\w][^"]*)" \+|\x60([@\w][^$\x60]*)\$\{)`)
	packageStringPattern = regexp.MustCompile(`["\x60]((?:@[\w.-]+/)?\w[\w.-]*)(/[\w./-]+)?["\x60]`)
	methodRequirePattern = regexp.MustCompile(`\.require\("(?:node:)?([\w/]+)"\)`)
)

// fileSections yields the path and the code of each file of the project and its packages in a script.
func (p *resolver) fileSections(program *Program) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for section := range bytes.SplitSeq(program.Files[scriptName], []byte("\n\n// ")) {
			name, code, _ := bytes.Cut(section, []byte("\n"))
			file := filepath.Join(p.dir, string(name))
			if _, ok := slices.BinarySearch(program.Inputs, file); ok && !yield(file, code) {
				return
			}
		}
	}
}

// addComputedModules extends the table of computed modules for a program, and reports whether it has to be bundled again.
func (p *resolver) addComputedModules(program *Program) bool {
	known := len(p.computedModules) + len(p.foundFiles)
	files := slices.DeleteFunc(slices.Clone(p.includedFiles), func(file string) bool { return assetFolderPattern.MatchString(p.guestPath(file)) })
	mentioned := map[string][]string{} // by package: the strings that name it or one of its files
	var prefixes []string
	owners := map[string]bool{} // the packages whose dependencies may be required
	wantsAll := false
	wantsMentioned := false
	for file, code := range p.fileSections(program) {
		if filepath.Base(file) == "package.json" {
			continue
		}
		for _, m := range packageStringPattern.FindAllSubmatch(code, -1) {
			if name, whole := string(m[1]), string(m[1])+string(m[2]); !slices.Contains(mentioned[name], whole) {
				mentioned[name] = append(mentioned[name], whole)
			}
		}
		// esbuild does not follow a function that createRequire returns, unless its name is require.
		wantsMentioned = wantsMentioned || setsUnknownViewEngine(code) || bytes.Contains(code, []byte("createRequire"))
		computes := bytes.Contains(code, []byte("require")) && computedRequirePattern.Match(code)
		if found := p.addFilesReadBy(file, code, computes); computes {
			files = append(files, found...)
			owners[p.dir], owners[p.packageDir(file)] = true, true
			wantsMentioned = wantsMentioned || !strings.HasSuffix(filepath.ToSlash(file), expressViewFile)
			wantsAll = wantsAll || (!inNodeModules(file) && opaqueRequirePattern.Match(code) && !bytes.Contains(code, []byte("readdir")))
			for _, m := range requirePrefixPattern.FindAllSubmatch(code, -1) {
				prefixes = append(prefixes, string(m[1])+string(m[2]))
			}
			for _, m := range methodRequirePattern.FindAllSubmatch(code, -1) {
				p.addBuiltin(string(m[1]))
			}
		}
	}
	p.addModuleFiles(files)
	for _, dir := range slices.Sorted(maps.Keys(owners)) {
		for _, name := range dependenciesOf(dir) {
			hasPrefix := slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
			if hasPrefix || (dir == p.dir && (wantsAll || slices.Contains(viewEngines, name))) {
				p.addPackage(program, dir, name)
			}
			if !wantsMentioned {
				continue
			}
			for _, specifier := range mentioned[name] {
				p.addPackage(program, dir, specifier)
			}
		}
	}
	for _, name := range nodeBuiltinModules {
		// These cost nothing, because the program contains them already.
		if len(owners) > 0 && program.moduleSizes[requireNamespace+":js/node/"+name+".ts"] > 0 {
			p.addBuiltin(name)
		}
	}
	return len(p.computedModules)+len(p.foundFiles) > known
}

// setsUnknownViewEngine reports whether code may make Express require a package that viewEngines lacks.
func setsUnknownViewEngine(code []byte) bool {
	return slices.ContainsFunc(viewEnginePattern.FindAllSubmatch(code, -1), func(m [][]byte) bool {
		return string(m[1]) != "html" && !slices.Contains(viewEngines, string(m[1]))
	})
}

func (p *resolver) addBuiltin(name string) {
	if slices.Contains(nodeBuiltinModules, name) {
		p.computedModules["node:"+name] = computedModule{file: "node:" + name}
	}
}

// addModuleFiles lets the program resolve files by their paths, and load those that are modules.
func (p *resolver) addModuleFiles(files []string) {
	var modules []string
	for _, file := range files {
		if _, ok := p.computedModules[p.guestPath(file)]; ok {
			continue
		}
		p.computedModules[p.guestPath(file)] = computedModule{file, "it is not a module that can be bundled: require it by a literal name to see why"}
		if moduleFilePattern.MatchString(file) {
			modules = append(modules, file)
		}
	}
	for _, file := range p.bundlable(modules) {
		p.computedModules[p.guestPath(file)] = computedModule{file: file}
	}
}

// bundlable returns the files that can be bundled. Usually all can, which takes one build to find out.
func (p *resolver) bundlable(files []string) []string {
	if len(files) == 0 {
		return nil
	}
	if _, err := p.tryBundle(files...); err == nil {
		return files
	}
	if len(files) == 1 {
		return nil
	}
	return slices.Concat(p.bundlable(files[:len(files)/2]), p.bundlable(files[len(files)/2:]))
}

func (p *resolver) tryBundle(files ...string) (*Program, error) {
	var entry strings.Builder
	for _, file := range files {
		fmt.Fprintf(&entry, "require(%s);\n", quoteJS(file))
	}
	return bundleScript(p, entry.String())
}

// addPackage lets the modules below dir require a package or one of its files, if it is installed.
func (p *resolver) addPackage(program *Program, dir, specifier string) {
	key := path.Join(p.guestPath(dir), "node_modules", specifier)
	if _, ok := p.computedModules[key]; ok || slices.Contains(nodeBuiltinModules, specifier) {
		return
	}
	m := computedModule{file: p.resolvePackage(dir, specifier)}
	if m.file == "" {
		return
	}
	if _, isBundled := slices.BinarySearch(program.Inputs, m.file); !isBundled {
		if alone, err := p.tryBundle(m.file); err != nil {
			m.problem = "it cannot be bundled: require it by a literal name to see why"
		} else if len(alone.Files[scriptName]) > maxGuessedPackageBytes {
			m.problem = "it was left out because of its size: require it by a literal name anywhere in the program"
		}
	}
	p.computedModules[key] = m
}

// packageDir returns the directory of the package that a file belongs to, which may be the project.
func (p *resolver) packageDir(file string) string {
	const modules = string(filepath.Separator) + "node_modules" + string(filepath.Separator)
	at := strings.LastIndex(file, modules)
	if at < 0 {
		return p.dir
	}
	at += len(modules)
	parts := strings.Split(file[at:], string(filepath.Separator))
	if strings.HasPrefix(parts[0], "@") && len(parts) > 1 {
		return filepath.Join(file[:at], parts[0], parts[1])
	}
	return filepath.Join(file[:at], parts[0])
}

// dependenciesOf lists the packages that the nearest package.json at or above dir asks for at run time.
func dependenciesOf(dir string) []string {
	for dir := range Ancestors(dir) {
		var pkg struct{ Dependencies, OptionalDependencies, PeerDependencies map[string]any }
		if strict.ReadJSONC(filepath.Join(dir, "package.json"), &pkg) == nil { // esbuild reports syntax errors
			names := slices.Concat(slices.Collect(maps.Keys(pkg.Dependencies)), slices.Collect(maps.Keys(pkg.OptionalDependencies)), slices.Collect(maps.Keys(pkg.PeerDependencies)))
			return slices.Compact(slices.Sorted(slices.Values(names)))
		}
	}
	return nil
}

// computedModulesModule returns the module "perigee-modules:".
func (p *resolver) computedModulesModule() (string, error) {
	var b strings.Builder
	if p.mainFile != "" {
		fmt.Fprintf(&b, "export const main = %s;\n", quoteJS(p.guestPath(p.mainFile)))
	} else {
		b.WriteString("export const main = undefined;\n")
	}
	b.WriteString("export default [\n")
	for _, key := range slices.Sorted(maps.Keys(p.computedModules)) {
		m := p.computedModules[key]
		filename, load := m.file, fmt.Sprintf("() => require(%s)", quoteJS(m.file))
		if filepath.IsAbs(m.file) {
			filename = p.guestPath(m.file)
		}
		if m.problem != "" {
			load = quoteJS(m.problem)
		}
		fmt.Fprintf(&b, "[%s, %s, %s],\n", quoteJS(key), quoteJS(filename), load)
	}
	return b.String() + "];", nil
}
