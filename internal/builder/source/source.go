// Package source bundles a JavaScript, TypeScript or Python file and its imports into the program that an engine runs
// (see package engine). For JavaScript, the program is one script and its source map. Bundling happens on the author's
// machine. Package pyproject collects the files of a Python program.
//
// A JavaScript bundle contains no file from outside the project (see Root), even through a symbolic link. It contains no
// absolute paths, and the source map does not include the original text.
package source

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// Program is the input of an engine.
type Program struct {
	Files  map[string][]byte // keyed by the path that the engine opens
	Inputs []string          // absolute paths of the bundled source files
	Notes  []string          // warnings for the author

	ServiceWorker bool // the program expects its variables and bindings as globals

	unadaptedScript []byte // the script before adaptToEngine
}

// Names of Program.Files.
const (
	scriptName    = "source.js"
	sourceMapName = "source.js.map"
)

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
	Include  []string // files and directories that the program can read with node:fs
	Command  bool     // run the file once as a one-off command, instead of serving requests with it
	Platform Platform

	NoStartupHooks bool // leave out all startup code that is specific to a library
}

// Bundle builds the program whose entry point is file in the project directory dir. Errors include source positions.
func Bundle(dir, file string, o Options) (*Program, error) {
	dir, err := realDir(dir)
	if err != nil {
		return nil, err
	}
	name := filepath.ToSlash(filepath.Clean(file))
	if IsPython(name) {
		return bundlePython(dir, name, o)
	}
	root := Root(dir)
	if err := checkBundlerConfigs(filepath.Dir(filepath.Join(dir, name)), root); err != nil {
		return nil, err
	}
	deno, err := newDenoResolver(filepath.Dir(filepath.Join(dir, name)), root)
	if err != nil {
		return nil, err
	}
	included, err := listIncluded(dir, o.Include)
	if err != nil {
		return nil, err
	}
	p := &resolver{dir: dir, root: root, platform: &o.Platform, deno: deno, includedFiles: included, startupHooks: !o.NoStartupHooks, preferNodePackageBuilds: o.Platform.Node || isNodeEntry(filepath.Join(dir, name))}
	optional := append([]string{globalsModule}, o.Platform.modulePaths()...)
	if o.Command { // A command finds its unhandled rejections with the help of lowerAwait.
		optional = slices.Insert(optional, 0, "js/web/async-promises.ts")
	}
	if deno.isDenoProject {
		optional = append(optional, "js/platform/deno-files.ts")
	}
	for {
		if p.preferNodePackageBuilds && !slices.Contains(optional, nodeTimersModule) {
			optional = slices.Insert(optional, slices.Index(optional, globalsModule)+1, nodeTimersModule)
		}
		program, err := bundleScript(p, entryModule(name, optional, o))
		if err != nil {
			return nil, err
		}
		if !p.preferNodePackageBuilds && isNodeScript(program.Files[scriptName]) {
			p.preferNodePackageBuilds = true
			continue
		}
		needed := neededModules(program.Files[scriptName], optional)
		if len(needed) == len(optional) {
			program.ServiceWorker = p.isServiceWorker(filepath.Join(dir, name), program.Inputs)
			program.Inputs = append(program.Inputs, p.includedFiles...)
			rewriteMainModuleChecks(program.Files[scriptName], name)
			warnings, err := o.Platform.checkGlobals(program.Files[scriptName])
			program.Notes = slices.Concat(program.Notes, warnings, memoryStoreWarnings(program.Files[scriptName], o.Shared))
			if err != nil {
				return nil, err
			}
			return program, program.adaptToEngine()
		}
		optional = needed
	}
}

// nodeTimersModule makes the global timer functions return objects, as every Node.js program may expect.
const nodeTimersModule = "js/node/timers.ts"

// entryModule returns the module that loads the runtime, the optional modules and the program, in that order.
func entryModule(file string, optional []string, o Options) string {
	var b strings.Builder
	fmt.Fprintf(&b, "import { run } from %s;\n", quoteJS(runtimeModule))
	for _, module := range optional {
		fmt.Fprintf(&b, "import %s;\n", quoteJS("perigee:"+module))
	}
	if o.Command {
		fmt.Fprintf(&b, "import { runCommand } from %s;\nrunCommand(() => import(%s));\n", quoteJS("perigee:js/runtime/command.ts"), quoteJS("./"+file))
		return b.String()
	}
	fmt.Fprintf(&b, "%sawait run(program, %s, %s);\n", o.Platform.importProgram(file), quoteJS(file), quoteJS(append([]string{}, o.Warm...)))
	return b.String()
}

// bundleScript runs esbuild on an entry module.
func bundleScript(p *resolver, entry string) (_ *Program, err error) {
	dir := p.dir
	r := esbuild.Build(esbuild.BuildOptions{
		Stdin:         &esbuild.StdinOptions{Contents: entry, ResolveDir: dir, Sourcefile: "perigee:entry", Loader: esbuild.LoaderJS},
		AbsWorkingDir: dir, Outfile: filepath.Join(dir, scriptName), Metafile: true,
		Bundle: true, Format: esbuild.FormatESModule, Platform: esbuild.PlatformBrowser, Target: esbuild.ES2022,
		Conditions: []string{"workerd", "worker", "module"}, MainFields: []string{"browser", "module", "main"},
		Define:    map[string]string{"process.env.NODE_ENV": `"production"`, "Bun.serve": "perigeeServe"},
		Inject:    []string{"perigee:js/inject.ts"},
		JSX:       esbuild.JSXAutomatic,
		Supported: map[string]bool{"regexp-sticky-and-unicode-flags": false, "regexp-set-notation": false}, // see regexp.go
		Sourcemap: esbuild.SourceMapExternal, SourcesContent: esbuild.SourcesContentExclude, LegalComments: esbuild.LegalCommentsNone,
		Loader:   map[string]esbuild.Loader{".txt": esbuild.LoaderText, ".html": esbuild.LoaderText, ".wasm": esbuild.LoaderBinary, ".bin": esbuild.LoaderBinary},
		LogLevel: esbuild.LogLevelSilent,
		Plugins:  []esbuild.Plugin{{Name: "perigee", Setup: p.setup}},
	})
	if len(r.Errors) > 0 {
		return nil, errors.New(formatMessages(r.Errors, esbuild.ErrorMessage))
	}
	out := &Program{Files: map[string][]byte{}}
	// Framework builds are full of bare imports of built-in modules, which have no effect.
	r.Warnings = slices.DeleteFunc(r.Warnings, func(m esbuild.Message) bool {
		return m.ID == "ignored-bare-import" && strings.Contains(m.Text, "by plugin")
	})
	if len(r.Warnings) > 0 {
		out.Notes = []string{formatMessages(r.Warnings, esbuild.WarningMessage)}
	}
	var script, places []byte
	for _, f := range r.OutputFiles {
		if strings.HasSuffix(f.Path, ".map") {
			places = f.Contents
		} else {
			script = f.Contents
		}
	}
	out.Files[scriptName], out.Files[sourceMapName] = script, places
	out.Inputs, err = metafileInputs(dir, r.Metafile)
	return out, err
}

// adaptToEngine rewrites the script for the features that the engine lacks. It has to be the last step, because it may
// remove the comments that tell the modules of a script apart.
func (p *Program) adaptToEngine() error {
	p.unadaptedScript = p.Files[scriptName]
	script, err := restoreNames(p.unadaptedScript, p.Files[sourceMapName])
	if err != nil {
		return err
	}
	script, places, err := lowerAwait(script, p.Files[sourceMapName])
	if err != nil {
		return err
	}
	head := unicodePropertyPrelude(script)
	p.Files[scriptName] = slices.Concat([]byte(head), script, patternList(script))
	p.Files[sourceMapName], err = shiftSourceMap(places, strings.Count(head, "\n"))
	return err
}

// realDir returns the absolute path of dir with symbolic links resolved.
func realDir(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(dir)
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
	m.Names, m.Mappings = []string{}, strings.Repeat(";", lines)+m.Mappings
	return json.Marshal(m)
}

// metafileInputs lists the files that are in a bundle.
func metafileInputs(dir, metafile string) (out []string, err error) {
	var m struct{ Inputs map[string]any }
	if err := json.Unmarshal([]byte(metafile), &m); err != nil {
		return nil, fmt.Errorf("parse esbuild metafile: %w", err)
	}
	for name := range m.Inputs {
		if !strings.Contains(name, ":") {
			out = append(out, filepath.Join(dir, filepath.FromSlash(name)))
		}
	}
	slices.Sort(out)
	return out, nil
}
