// Package project loads a function from the author's machine and packs it. Besides perigee.toml it understands
// projects that were written for Cloudflare Workers and Pages, Vercel, AWS Lambda, Spin, Deno and Node.js. Their
// configuration completes the manifest, and keys in perigee.toml take precedence.
//
// Bindings and routing tables are compiled into the program (see js/platform in package source), so nodes need no
// knowledge of other platforms' files. Loading runs no other program than Git, but packing may run uv, pip, go or cargo.
package project

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/spintoml"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// Project is a function on the author's machine.
type Project struct {
	Dir      string // contains the configuration; the build command runs here
	Manifest *perigee.Manifest
	Unnamed  bool     // no configuration names the function, so the name comes from its file or directory
	Inputs   []string // after Pack: the files that were bundled into the program
	Choice   string   // one line that says which output of the build is deployed; "" = none was detected

	HasAmbiguousResidency bool // see bundle.ResolvePolicy

	BuildAdvice string // the next step if the build fails; may be empty

	ProductionName string         // the function's name without an environment
	Environments   []string       // the environments that perigee.toml defines, including "preview"
	Local          LocalVariables // set only with Options.Dev

	Omitted map[string]string // after Pack: why each file of a Python project was left out

	files          *selection.Cache // nil after Pack
	examined       []string         // the files and directories whose text has been searched, relative to Dir
	loaded         []string         // see source.Program.Loaded
	knowsAllInputs bool             // the program is JavaScript, and no build has failed

	options             Options
	selectedEnvironment string        // the name given to Load, which options lacks if that environment is production
	realDir             string        // Dir, absolute and without symbolic links
	entryFile           string        // the program's entry point, relative to Dir; empty if there is none or platform.Functions lists several
	pythonAppAttribute  string        // name of the Python application object in entryFile; empty means detect it
	pythonImportRoot    string        // the code directory of the Python handlers in a Lambda template
	pythonLayers        []string      // the directories of that template's layers
	staticDir           string        // the static files, relative to Dir; "" = none
	staticIgnoreRules   string        // rules in addition to .assetsignore
	staticUse           selection.Use // how staticDir was chosen; 0 = by the configuration
	platform            source.Platform
	jsRuntimeConfig     runtimeConfig
	webSocketBinaryType string      // the default in a Worker; "" for other programs
	wranglerSignal      *signalMode // nil without a Wrangler file

	isOnlyOnWranglerRoutes bool // workers_dev is false, and the manifest has no route in place of Wrangler's

	workerdCompatibility source.Compatibility
	compatibilityFlags   map[string]bool // for the global Cloudflare
	expectsTemporal      bool            // the compatibility date or a flag promises that global
	warnings             []string
	wranglerMigrations   map[string]migrationFiles // by database; the manifest cannot always name the directory
	r2Stores             []string                  // the blob stores that stand for Wrangler's R2 buckets
	ownerResidency       []ConfinedStore           // see OwnerResidency
	workersKVBuckets     []string                  // the buckets that stand for Wrangler's KV namespaces
	migratedClasses      []string                  // the classes of Durable Objects that only Wrangler's migrations declare
	emailRestrictions    map[string]map[string]any // by send_email binding; see js/platform/email-sender.ts
	impliedSecrets       int                       // how many of the manifest's secrets the project has not listed

	buildOutputs []string // the deployed paths that the build script writes, relative to Dir; they may not exist yet
	buildDir     string   // where Manifest.Build runs, relative to Dir or absolute
	missingParts []error  // see lacksPart
	obstacles    []error  // see refuse
	refusals     []string // see refuseDeploy

	isFrameworkServer bool   // entryFile is an output in the table of frameworks
	isolationNote     string // see IsolationNotice
	builtPages        string // the built front end that the project's own server has to send

	containerLines   []string // the manifest that would run the server in a container; nil = unknown
	containerInclude []string // see takeContainerInclude

	spinApp       *spintoml.App // nil unless spin.toml describes the function
	cf            *cfProject    // nil unless cloudflare.config.ts describes the function
	cargoArtifact string        // the component that Cargo.toml describes, relative to Cargo's target directory
	washComponent string        // the component that wash's configuration names

	publishesWorker bool // its Wrangler file sets workers_dev = true

	isWritten func(key string) bool // reports whether perigee.toml has a key
	start     startState
	jobs      jobState
}

// Options adjust how a project is loaded.
type Options struct {
	Name    string           // replaces the configured name
	Regions *perigee.Regions // the regions that placement may name; nil = any
	Dev     bool             // the function is for a local cluster, where a private Worker is reachable too and .env files apply
	Inspect bool             // run the function on V8 whatever its manifest says, and include a source map for debuggers

	Environment perigee.Environment // the environment or preview to load, without Of; zero = production

	ContainerNodes []perigee.ContainerSupport // the nodes that could run a container; nil = unknown

	BuildStarted time.Time // when the build that has just run began; zero = none has run

	DeployedObjects map[string]perigee.ObjectClass // the classes of the function's live revision; nil = none or unknown
	LiveIsolation   string                         // that of the live revision, or of production for a new environment; "" = none or unknown

	History *source.History // optional; for a project that is packed again and again

	refusalOfOutput error // see loadDespiteOutput
}

// TakesAllSecrets reports whether the function expects every secret that is set for it. Wrangler binds them all, so its
// projects rarely list any.
func (p *Project) TakesAllSecrets() bool {
	return p.platform.HasWranglerConfig && len(p.Manifest.Secrets) == p.impliedSecrets
}

// Load reads the project at a path, which is a directory or a source file. The project need not have been built.
// If a directory contains no project, the error wraps fs.ErrNotExist.
func Load(path string, o Options) (*Project, error) {
	if err := perigee.CheckLabel(o.Name); o.Name != "" && err != nil {
		return nil, fmt.Errorf("--name: %w", err)
	}
	if err := checkEnvironmentOption(o.Environment); err != nil {
		return nil, err
	}
	if found := exists(path); (found && source.IsPython(path) && !isDir(path)) || (!found && pyproject.IsReference(path)) {
		return loadPython(path, o)
	}
	if !IsSourceFile(path) {
		return load(path, "", o)
	}
	if isGo(path) {
		return loadGo(path, o)
	}
	dir, file := filepath.Dir(path), filepath.Base(path)
	if exists(dir, bundle.ManifestName) {
		p, err := load(dir, file, o)
		if err == nil && filepath.Clean(p.entryFile) != file {
			return nil, fmt.Errorf("%s declares the function %s, whose entry point is not %s: write source = %q in that manifest, or move the file to a folder of its own", filepath.Join(dir, bundle.ManifestName), p.Manifest.Name, file, file)
		}
		return p, err
	}
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	if p, err := loadEnclosingProject(path, o); p != nil || err != nil {
		return p, err
	}
	return load(dir, file, o)
}

// IsSourceFile reports whether a path names a source file. A directory may also have a name such as next.js.
func IsSourceFile(path string) bool {
	return (source.IsSupportedFile(path) || isGo(path)) && !isDir(path)
}

// IsConfigured reports whether a directory has a file that can define environments, even if the file is unusable.
func IsConfigured(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, bundle.ManifestName))
	return err == nil || wrangler.Find(dir) != "" || exists(dir, wrangler.CFConfigName) || exists(dir, spintoml.FileName)
}

// IsSharedConfig reports whether a path names a Wrangler or Spin configuration or the manifest beside one. Such a file is
// only meaningful together with its directory.
func IsSharedConfig(path string) bool {
	name := filepath.Base(path)
	if (name == bundle.ManifestName || name == spintoml.FileName) && exists(filepath.Dir(path), spintoml.FileName) {
		return true
	}
	return (name == bundle.ManifestName || strings.HasPrefix(name, "wrangler.")) && wrangler.Find(filepath.Dir(path)) != ""
}

// loadEnclosingProject returns the configured project that a JavaScript file belongs to, or nil. As with `wrangler deploy FILE`,
// a Wrangler configuration applies to any file below it, unless it names another entry point.
func loadEnclosingProject(file string, o Options) (*Project, error) {
	real, err := source.RealPath(file)
	if err != nil || !source.IsJavaScript(file) {
		return nil, err
	}
	for dir := range source.Ancestors(filepath.Dir(real)) {
		if exists(dir, bundle.ManifestName) || wrangler.Find(dir) != "" {
			rel, _ := filepath.Rel(dir, real) // cannot fail: dir is an ancestor
			if p, err := load(dir, rel, o); err != nil || filepath.Clean(p.entryFile) == rel {
				return p, err
			}
			break
		}
		if exists(dir, "package.json") {
			break
		}
	}
	return nil, nil
}

// load reads the project in dir. file is the entry point if no configuration names one; "" = detect it.
func load(dir, file string, o Options) (*Project, error) {
	p, err := read(dir, file, o)
	if err == nil {
		return p, nil
	}
	if p := loadDespiteOutput(dir, file, o, err); p != nil {
		return p, nil
	}
	return nil, err
}

// read makes one attempt to load a project.
func read(dir, file string, o Options) (*Project, error) {
	manifestFile := filepath.Join(dir, bundle.ManifestName)
	text, readErr := strict.ReadFile(manifestFile)
	if readErr != nil && !errors.Is(readErr, fs.ErrNotExist) {
		return nil, fmt.Errorf("read manifest: %w", readErr)
	}
	if _, err := os.Lstat(manifestFile); err == nil && readErr != nil {
		return nil, fmt.Errorf("%s is a symbolic link to a missing file: repair or remove it", manifestFile)
	}
	top, doc, err := bundle.DecodeManifest(manifestFile, text)
	if err != nil {
		return nil, err
	}
	environments := slices.Sorted(maps.Keys(top.Environments))
	m, err := selectEnvironment(dir, top, doc, o)
	if err != nil {
		return nil, err
	}
	named := m.Source != ""
	isWritten := func(key string) bool { return doc.Has(key) || doc.Has("environments."+o.Environment.Name+"."+key) }
	detect := func(m *perigee.Manifest, effective Options) (p *Project, err error) {
		if o.Inspect {
			bundle.MoveToV8(m)
		}
		p = &Project{
			files:               &selection.Cache{},
			Dir:                 dir,
			Manifest:            m,
			Environments:        environments,
			options:             effective,
			selectedEnvironment: o.Environment.Name,
			entryFile:           m.Source,
			staticDir:           m.Files,
			isWritten:           isWritten,
		}
		p.noteInactiveTriggers(top)
		p.realDir, err = source.RealPath(dir)
		p.readStartup(file)
		if err != nil {
			return p, nil // a missing directory is reported below
		}
		return p, detection{Project: p, file: file, hasManifest: readErr == nil, production: top}.detect()
	}
	p, err := detect(m, o)
	if errors.Is(err, errIsProduction) {
		production := o
		production.Environment = perigee.Environment{}
		m = bundle.SelectProduction(top, doc, o.Environment.Name)
		m.Wrangler.Environment = o.Environment.Name
		p, err = detect(m, production)
		p.warn("env.%s of the Wrangler configuration has production's name, so it is the production function %s", o.Environment.Name, m.Name)
	}
	if err != nil {
		return nil, p.withNextSteps(err)
	}
	if m.Container != nil && m.Container.Protocol == perigee.ProtocolLambda {
		if err := p.completeLambdaContainer(); err != nil {
			return nil, err
		}
	} else if p.isSite() {
		if err := p.nameAfterPath(""); err != nil {
			return nil, err
		}
	} else if p.entryFile == "" && p.platform.Functions == nil {
		if err := p.explainMissingProgram(); err != nil {
			return nil, p.withNextSteps(err)
		}
		if readErr != nil && m.Wasm == "" {
			return nil, p.withNextSteps(p.explainUnknownProject(readErr))
		}
	} else if err := p.completeManifest(file, named); err != nil {
		return nil, err
	}
	if err := p.checkSpelling(os.DirFS(dir), isWritten); err != nil {
		return nil, err
	}
	p.takeContainerInclude()
	p.applyVercelLimits()
	if err := p.applyWorkerExtensions(); err != nil {
		return nil, err
	}
	if err := p.applyManifestRateLimits(); err != nil {
		return nil, doc.AddPositions(bundle.LocateInEnvironment(err, doc, o.Environment.Name))
	}
	if err = p.nameFunction(""); err == nil {
		err = p.applyStartup()
	}
	if err == nil && o.Dev {
		err = p.applyLocalVariables()
		p.dropUnsetBlueprintSecrets()
	}
	if err != nil {
		return nil, err
	}
	p.HasAmbiguousResidency = bundle.ResolvePolicy(&m.Placement, o.Regions)
	if err := bundle.CheckManifest(m, o.Regions); err != nil {
		if readErr == nil {
			err = doc.AddPositions(bundle.LocateInEnvironment(err, doc, o.Environment.Name))
		}
		return nil, err
	}
	if o.Dev { // a local function needs no consent to replace what an earlier session has left
		m.Compatibility = manifest.CurrentCompatibility
	}
	if m.Source == "" {
		return p, nil
	}
	e, err := engine.ForSourceFile(m.Source)
	if err != nil {
		return nil, err
	}
	m.Engine = e.Digest
	return p, nil
}

// completeManifest fills in the manifest of a source program. sourceNamed says that perigee.toml names the entry point.
func (p *Project) completeManifest(file string, sourceNamed bool) error {
	m := p.Manifest
	if isGo(p.entryFile) {
		return p.completeGoManifest()
	}
	if p.entryFile != "" && !source.IsSupportedFile(p.entryFile) && filepath.Ext(p.entryFile) != "" {
		return fmt.Errorf("source: %s is not JavaScript, TypeScript, Python or Go: for a WebAssembly module, use the key wasm", p.entryFile)
	}
	if !sourceNamed {
		m.Source = manifestPath(p.entryFile, "index.js")
		m.Wasm = m.Source
	}
	if m.Files == "" && p.staticDir != "" {
		m.Files = manifestPath(p.staticDir, "assets")
	}
	if err := p.nameAfterPath(file); err != nil {
		return err
	}
	if err := p.bindWorkflows(); err != nil {
		return err
	}
	if err := p.bindObjects(); err != nil {
		return err
	}
	p.addManifestBindings()
	return nil
}

// nameAfterPath names a function after its file or directory, unless it has a name.
func (p *Project) nameAfterPath(file string) error {
	m := p.Manifest
	p.Unnamed = m.Name == ""
	if !p.Unnamed || p.options.Name != "" {
		return nil
	}
	name := strings.TrimSuffix(filepath.Base(file), filepath.Ext(file))
	if file == "" || name == "app" || name == "index" || name == "main" || (source.IsPython(file) && filepath.Dir(file) != ".") {
		name = filepath.Base(p.realDir)
	}
	m.Name = toDNSLabel(name)
	if err := perigee.CheckLabel(m.Name); err != nil {
		return fmt.Errorf("cannot name a function after %q: %w: choose a name with --name", name, err)
	}
	return nil
}

// manifestPath returns the path that the manifest records for a file. Nodes only display it, but require it to be
// below the manifest's directory, which a path in a workspace need not be.
func manifestPath(path, otherwise string) string {
	if path = filepath.Clean(path); !filepath.IsLocal(path) || path == "." {
		return otherwise
	}
	return filepath.ToSlash(path)
}

// relativeToProject converts a path in a configuration file to one that is relative to Dir.
func (p *Project) relativeToProject(configFile, path string) string {
	if path == "" {
		return ""
	}
	if dir, err := source.RealPath(filepath.Dir(configFile)); err == nil && !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	if rel, err := filepath.Rel(p.realDir, path); err == nil {
		return filepath.ToSlash(rel)
	}
	return path
}

func (p *Project) warn(format string, args ...any) {
	p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
}

// checkKeys warns about the ignored keys of another platform's configuration, and returns an error for rejected ones.
func (p *Project) checkKeys(file string, document any, rule strict.Rule) error {
	warnings, err := strict.CheckKeys(file, document, rule)
	p.warnings = append(p.warnings, warnings...)
	return err
}

// foreignNamePattern matches the names of which toDNSLabel drops no letter. It excludes placeholders such as
// ${NAME} and <NAME>.
var foreignNamePattern = regexp.MustCompile(`^[ .@_-]*[A-Za-z0-9][\w .,:/@&+'!()-]*$`)

const foreignNameAdvice = "use ASCII letters, digits, hyphens and underscores"

// checkFunctionName rejects an invalid name in another platform's configuration, unless the function has another name.
func (p *Project) checkFunctionName(key, name string) error {
	if name == "" || p.Manifest.Name != "" || p.options.Name != "" || foreignNamePattern.MatchString(name) {
		return nil
	}
	return fmt.Errorf("%s: invalid name %q: %s, or set name in %s", key, name, foreignNameAdvice, bundle.ManifestName)
}

// toDNSLabel converts a name from another platform to the form of Perigee's function, bucket and queue names.
func toDNSLabel(name string) string {
	return strings.Trim(strings.Map(func(r rune) rune {
		if (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9') {
			return r
		}
		return '-'
	}, strings.ToLower(name)), "-")
}

func exists(elem ...string) bool {
	_, err := os.Stat(filepath.Join(elem...))
	return err == nil
}

func isDir(elem ...string) bool {
	info, err := os.Stat(filepath.Join(elem...))
	return err == nil && info.IsDir()
}
