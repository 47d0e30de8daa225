// Package source bundles a JavaScript, TypeScript or Python file and its imports into the program that an engine runs
// (see package engine). For JavaScript, the program is one script and its source map. Bundling happens on the author's
// machine. Package pyproject collects the files of a Python program.
//
// A JavaScript bundle contains no file from outside the project (see Root), even through a symbolic link. It contains no
// absolute paths, and the source map does not include the original text. Options.Inspect adds both, for a local debugger.
package source

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/heap"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// Program is the input of an engine.
type Program struct {
	Files  map[string][]byte // keyed by the path that the engine opens
	Inputs []string          // absolute paths of the bundled source files
	Loaded []string          // absolute paths of the files that any build has read, such as that for V8
	Notes  []string          // warnings for the author

	MemoryStores []string // what the program loses because middleware keeps its data in memory

	OwnCode map[string][]byte // the bundled JavaScript of the project without its packages, by relative path

	ServiceWorker bool // the program expects its variables and bindings as globals
	IsForNode     bool // the program is a Node.js server or handler

	needsNodeHost   bool // the program is a Node.js server or handler, reads files of its project, or loads an addon
	isForDeno       bool
	unadaptedScript []byte         // the script before adaptToEngine
	moduleSizes     map[string]int // the bytes of each module in the script that esbuild has written
}

// Names of Program.Files.
const (
	scriptName    = "source.js"
	sourceMapName = "source.js.map"
)

// HasNodeServer reports whether the program can create a server of node:http, other than for a Worker's httpServerHandler.
func (p *Program) HasNodeServer() bool {
	return p.hasModule("js/node/http/server.ts") && (p.IsForNode || p.ownCodeHasWord("createServer")) && !p.hasModule("js/cloudflare/node.ts")
}

// HasNodeFramework reports whether the program has a framework whose app is a server, even if the program only exports it.
func (p *Program) HasNodeFramework() bool {
	return slices.ContainsFunc([]string{"express", "fastify", "koa"}, p.hasPackage)
}

// ownCodeHasWord is like ContainsWord, but ignores packages.
func (p *Program) ownCodeHasWord(word string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(p.OwnCode)), func(code []byte) bool { return containsWord(code, word) })
}

// IsForDeno reports whether the program belongs to a Deno project.
func (p *Program) IsForDeno() bool { return p.isForDeno }

// IsSupportedFile reports whether Bundle supports a file's extension.
func IsSupportedFile(file string) bool { return IsPython(file) || IsJavaScript(file) }

// IsJavaScript reports whether a file has a JavaScript or TypeScript extension.
func IsJavaScript(file string) bool {
	return slices.Contains([]string{".js", ".mjs", ".cjs", ".jsx", ".ts", ".mts", ".cts", ".tsx"}, filepath.Ext(file))
}

// Options configure Bundle.
type Options struct {
	Warm     []string // paths of the requests that the program answers while it starts
	Shared   bool     // instances serve several requests without a reset
	Single   bool     // one resident instance serves all requests
	Classes  []string // the exports that implement Durable Objects
	Include  []string // files and directories that the program can read with node:fs
	Command  bool     // run the file once as a one-off command, instead of serving requests with it
	Platform Platform
	V8       *Compatibility // nil unless workerd serves the requests

	Selector   selection.Selector // chooses among the files below Include; Bundle sets its Dir and Use
	NamedFiles NamedFiles
	History    *History // optional; it saves builds, and does not change the result

	OnlyObjects    bool // WebAssembly runs only the Durable Objects, because V8 is set; see deferLoadFailures
	NoStartupHooks bool // leave out all startup code that is specific to a library
	AsyncStacks    bool // errors name the awaits that they pass, also where those are lowered; see traceAwaits
	Inspect        bool // the script for V8 includes a source map for debuggers
}

// Bundle builds the program whose entry point is file in the project directory dir. Errors include source positions.
func Bundle(dir, file string, o Options) (*Program, error) {
	dir, err := RealPath(dir)
	if err != nil {
		return nil, err
	}
	name := filepath.ToSlash(filepath.Clean(file))
	if IsPython(name) {
		return bundlePython(dir, name, o)
	}
	defer heap.TuneForBurst()()

	root := Root(dir)
	if err := checkBundlerConfigs(filepath.Dir(filepath.Join(dir, name)), root); err != nil {
		return nil, err
	}
	deno, err := newDenoResolver(filepath.Dir(filepath.Join(dir, name)), root)
	if err != nil {
		return nil, err
	}
	included, warnings, err := listIncluded(dir, o)
	if err != nil {
		return nil, err
	}
	entry := filepath.Join(dir, name)
	isMain := o.Command || (o.Platform.Functions == nil && !slices.Contains(o.Platform.Modules, "lambda"))
	newResolver := func() *resolver {
		p := &resolver{
			dir:                     dir,
			root:                    root,
			platform:                &o.Platform,
			deno:                    deno,
			includedFiles:           included,
			selector:                selection.Selector{Dir: dir}.InRepository(),
			startupHooks:            !o.NoStartupHooks,
			entryFile:               entry,
			preferNodePackageBuilds: o.Platform.Node || isNodeEntry(entry),
			missingModules:          map[missingModule]bool{},
			computedModules:         map[string]computedModule{},
		}
		if isMain {
			p.mainFile = entry
		}
		return p
	}
	p, program, err := o.History.bundle(newResolver, name, o)
	if err != nil {
		return nil, err
	}
	program.ServiceWorker = p.isServiceWorker(entry, slices.DeleteFunc(slices.Clone(program.Inputs), func(file string) bool { return slices.Contains(p.foundFiles, file) }))
	program.IsForNode = p.preferNodePackageBuilds
	program.isForDeno = deno.isDenoProject
	program.needsNodeHost = p.preferNodePackageBuilds || len(p.foundFiles) > 0 || program.hasPasswordAddon()
	program.Inputs = slices.Concat(program.Inputs, p.includedFiles, p.foundFiles)
	program.Notes = append(program.Notes, warnings...)
	if p.mainFile != "" {
		rewriteMainModuleChecks(program.Files[scriptName], name)
	}
	if o.V8 != nil && !o.Command {
		if err := p.addV8(program, name, o); err != nil {
			return nil, err
		}
		o.Shared = true // for the warnings
	}
	if !o.Single && !o.Command && len(o.Classes) == 0 {
		program.Notes = append(program.Notes, scriptBroadcastWarnings(program.Files[scriptName])...)
	}
	if !o.Single {
		program.MemoryStores = program.memoryStoreWarnings(o.Shared)
	}
	program.Notes = append(program.Notes, program.denoKVWarnings()...)
	if o.V8 == nil {
		program.Notes = append(program.Notes, program.slowHashWarnings()...)
		program.Notes = append(program.Notes, p.hookMatches.warnings()...)
	}
	for file := range p.loadedFiles.Range {
		program.Loaded = append(program.Loaded, file.(string))
	}
	return program, program.adaptToEngine(p, name, o.AsyncStacks)
}

// requiredModules returns the optional modules that a program gets whatever its code says.
func (p *resolver) requiredModules(o Options) []string {
	modules := append([]string{globalsModule}, o.Platform.modulePaths()...)
	if o.Command { // A command finds its unhandled rejections with the help of lowerAwait.
		modules = slices.Insert(modules, 0, "js/web/async-promises.ts")
	}
	if (o.Single || len(o.Classes) > 0) && !o.Command {
		modules = append(modules, residentModule)
	}
	if p.deno.isDenoProject {
		modules = append(modules, "js/platform/deno-files.ts")
	}
	return p.withNodeModules(modules)
}

func (p *resolver) withNodeModules(modules []string) []string {
	if p.preferNodePackageBuilds && !slices.Contains(modules, nodeTimersModule) {
		modules = append(modules, nodeTimersModule, commonJSModule, computedRequireModule)
		sortModules(modules)
	}
	return modules
}

// bundleUntilComplete repeats the build until its result asks for no further module. Each build can only add some. It also
// returns the optional modules of the last build.
func (p *resolver) bundleUntilComplete(name string, o Options) (*Program, []string, error) {
	for optional := p.requiredModules(o); ; {
		program, next, err := p.bundleOnce(name, optional, o)
		if next == nil {
			return program, optional, err
		}
		optional = next
	}
}

// bundleOnce builds a program. If the build has to be repeated, it returns the optional modules for that instead.
func (p *resolver) bundleOnce(name string, optional []string, o Options) (_ *Program, next []string, _ error) {
	program, err := bundleScript(p, entryModule(name, optional, o))
	if err != nil {
		return nil, nil, err
	}
	if !p.preferNodePackageBuilds && isNodeScript(program.Files[scriptName]) {
		p.preferNodePackageBuilds = true
		return nil, p.withNodeModules(slices.Clone(optional)), nil
	}

	needed := program.neededModules(program.Files[scriptName], optional, o)
	if !p.preferNodePackageBuilds && len(p.computedImports) == 0 && p.addComputedImports(program) {
		needed = append(needed, computedImportModule)
	}
	hasGrown := p.preferNodePackageBuilds && p.addComputedModules(program)
	if len(needed) > len(optional) || hasGrown {
		return nil, needed, nil
	}

	program.OwnCode = p.ownCode(program)
	if p.addNamedFiles(program, o.NamedFiles) {
		return nil, needed, nil
	}
	return program, nil, nil
}

// nodeTimersModule makes the global timer functions return objects, as every Node.js program may expect.
const nodeTimersModule = "js/node/timers.ts"

const entryModuleName = "perigee:entry"

// entryModule returns the module that loads the runtime, the optional modules and the program, in that order.
func entryModule(file string, optional []string, o Options) string {
	var b strings.Builder
	fmt.Fprintf(&b, "import { run } from %s;\n", quoteJS(runtimeModule))
	for _, module := range optional {
		fmt.Fprintf(&b, "import %s;\n", quoteJS("perigee:"+module))
	}
	if o.Command {
		b.WriteString(o.Platform.importSupplied())
		fmt.Fprintf(&b, "import { runCommand } from %s;\nrunCommand(() => import(%s));\n", quoteJS("perigee:js/runtime/command.ts"), quoteJS("./"+file))
		return b.String()
	}

	exports := "program"
	if o.OnlyObjects {
		fmt.Fprintf(&b, "import { withoutBrokenHandler } from %s;\n", quoteJS("perigee:"+loadFailuresModule))
		exports = "withoutBrokenHandler(program)"
	}
	fmt.Fprintf(&b, "%sawait run(%s, %s, %s);\n", o.Platform.importProgram(file), exports, quoteJS(file), quoteJS(append([]string{}, o.Warm...)))
	b.WriteString(importClasses(file, o.Classes)) // last, because the first import of the file determines when it is evaluated
	return b.String()
}

// fileLoaders says how files other than scripts are imported.
var fileLoaders = map[string]esbuild.Loader{
	".txt":  esbuild.LoaderText,
	".html": esbuild.LoaderText,
	".wasm": esbuild.LoaderBinary,
	".bin":  esbuild.LoaderBinary,
	".css":  esbuild.LoaderEmpty,
}

// bundleScript runs esbuild on an entry module.
func bundleScript(p *resolver, entry string) (_ *Program, err error) {
	dir := p.dir
	r := buildKeepingBarrels(esbuild.BuildOptions{
		Stdin: &esbuild.StdinOptions{
			Contents:   entry,
			ResolveDir: dir,
			Sourcefile: entryModuleName,
			Loader:     esbuild.LoaderJS,
		},
		AbsWorkingDir:  dir,
		Outfile:        filepath.Join(dir, scriptName),
		Metafile:       true,
		Bundle:         true,
		Format:         esbuild.FormatESModule,
		Platform:       esbuild.PlatformBrowser,
		Target:         esbuild.ES2022,
		Conditions:     []string{"workerd", "worker", "module"},
		MainFields:     []string{"browser", "module", "main"},
		Define:         defaultDefines(),
		Inject:         []string{"perigee:js/inject.ts"},
		JSX:            esbuild.JSXAutomatic,
		Supported:      map[string]bool{"regexp-sticky-and-unicode-flags": false, "regexp-set-notation": false}, // see regexp.go
		Sourcemap:      esbuild.SourceMapExternal,
		SourcesContent: esbuild.SourcesContentExclude,
		LegalComments:  esbuild.LegalCommentsNone,
		Loader:         fileLoaders,
		LogLevel:       esbuild.LogLevelSilent,
		Plugins:        []esbuild.Plugin{{Name: "perigee", Setup: p.setup}},
	})
	if p.deferMissingModules(r.Errors) {
		return bundleScript(p, entry)
	}
	if err := missingClassError(r.Errors); err != nil {
		return nil, err
	}
	if len(r.Errors) > 0 {
		return nil, bundlingError(dir, r.Errors)
	}
	out := &Program{Files: map[string][]byte{}}
	// Framework builds are full of bare imports of built-in modules and packages, which have no effect.
	r.Warnings = slices.DeleteFunc(r.Warnings, func(m esbuild.Message) bool {
		isGenerated := m.Location != nil && isBuildOutput(dir, filepath.Join(dir, m.Location.File))
		return m.ID == "ignored-bare-import" && (isGenerated || strings.Contains(m.Text, "by plugin"))
	})
	if len(r.Warnings) > 0 {
		out.Notes = []string{formatMessages(r.Warnings, esbuild.WarningMessage)}
	}
	for _, f := range r.OutputFiles {
		if name := filepath.Base(f.Path); name == scriptName || name == sourceMapName { // CSS modules add a style sheet
			out.Files[name] = f.Contents
		}
	}
	return out, out.readMetafile(dir, r.Metafile)
}

// defaultDefines returns the expressions that the bundler replaces in every program.
func defaultDefines() map[string]string {
	defines := map[string]string{"process.env.NODE_ENV": `"production"`, "Bun.serve": "perigeeServe", "import.meta": "perigeeImportMeta"}
	defines["PERIGEE_ENGINE_CONTEXT"] = fmt.Sprint(engine.JavaScriptAddresses[engine.JavaScript.Version].Context)
	for member := range strings.FieldsSeq("compile compileStreaming instantiate instantiateStreaming validate Module Instance Memory Table Global CompileError LinkError RuntimeError") {
		defines["WebAssembly."+member] = "perigeeWebAssembly." + member // see js/web/webassembly.ts
	}
	return defines
}

// adaptToEngine rewrites the script for the features that the engine lacks. It has to be the last step, because it may
// remove the comments that tell the modules of a script apart.
func (p *Program) adaptToEngine(r *resolver, entryFile string, asyncStacks bool) error {
	p.unadaptedScript = p.Files[scriptName]
	script := r.linkCommonJS(p.unadaptedScript, p.moduleSizes)
	masks := newNameMasks(script)
	script, err := restoreNames(script, p.Files[sourceMapName], masks)
	if err != nil {
		return err
	}
	if p.hasModule(computedImportModule) {
		script = linkComputedImports(script)
	}
	script = p.announceModules(script, entryFile)
	if p.hasModule(loadFailuresModule) {
		script = p.deferLoadFailures(script)
	}
	if p.hasModule(promiseLibrariesModule) {
		script = bindPromiseLibraries(script)
	}
	script, places, err := lowerAwait(script, p.Files[sourceMapName], masks)
	if err == nil && asyncStacks && needsLowering(p.unadaptedScript) {
		script, places, err = traceAwaits(script, places)
	}
	if err != nil {
		return err
	}
	head, patterns := unicodePropertyPrelude(script), patternList(script)
	sloppy, script, err := extractSloppyModules(script, strings.Count(head, "\n"))
	if err != nil {
		return err
	}
	p.Files[scriptName] = slices.Concat([]byte(head+sloppy), script, patterns)
	p.Files[sourceMapName], err = shiftSourceMap(places, strings.Count(head+sloppy, "\n"))
	return err
}

func quoteJS[T string | []string](s T) string {
	b, _ := json.Marshal(s) // strings always encode
	return string(b)
}

func formatMessages(list []esbuild.Message, kind esbuild.MessageKind) string {
	return strings.TrimRight(strings.Join(esbuild.FormatMessages(list, esbuild.FormatMessagesOptions{Kind: kind}), ""), "\n")
}

// shiftSourceMap moves a source map's mappings down by a number of lines and drops unused fields.
func shiftSourceMap(b []byte, lines int) ([]byte, error) {
	var m struct {
		Version  int      `json:"version"`
		Sources  []string `json:"sources"`
		Names    []string `json:"names"`
		Mappings string   `json:"mappings"`
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return nil, fmt.Errorf("read the source map: %w", err)
	}

	// The bundler writes URLs, but stack traces show file names.
	for i, source := range m.Sources {
		if name, err := url.PathUnescape(source); err == nil {
			m.Sources[i] = name
		}
	}
	m.Names, m.Mappings = []string{}, strings.Repeat(";", lines)+m.Mappings
	return json.Marshal(m)
}

// readMetafile records the files that are in a bundle, and the size of each module.
func (p *Program) readMetafile(dir, metafile string) error {
	var m struct {
		Inputs  map[string]struct{}
		Outputs map[string]struct {
			Inputs map[string]struct{ BytesInOutput int }
		}
	}
	if err := json.Unmarshal([]byte(metafile), &m); err != nil {
		return fmt.Errorf("parse esbuild metafile: %w", err)
	}
	for name := range m.Inputs {
		if !strings.Contains(name, ":") {
			p.Inputs = append(p.Inputs, filepath.Join(dir, filepath.FromSlash(name)))
		}
	}
	slices.Sort(p.Inputs)
	p.moduleSizes = map[string]int{}
	for name, module := range m.Outputs[scriptName].Inputs {
		p.moduleSizes[name] = module.BytesInOutput
	}
	return nil
}
