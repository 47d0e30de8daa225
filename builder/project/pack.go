package project

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/exposure"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/manifest"
)

const buildFirstAdvice = "build the project first, for example with `npm run build`, or set build in perigee.toml"

// Pack creates the bundle archive of a project that has been built. It may complete the manifest. finish, if it is not nil,
// can add files to a source program.
func (p *Project) Pack(finish func(*source.Program) error) (*bundle.Archive, error) {
	return p.PackContext(context.Background(), io.Discard, finish)
}

// PackContext is like Pack, but it can be canceled and reports slow steps to progress.
func (p *Project) PackContext(ctx context.Context, progress io.Writer, finish func(*source.Program) error) (*bundle.Archive, error) {
	defer func() { p.files = nil }() // `perigee dev` keeps the project

	if err := p.checkMissingParts(); err != nil {
		return nil, p.withNextSteps(p.explainUnbuilt(err))
	}

	if err := p.checkRestriction(); err != nil {
		return nil, err
	}
	p.checkMisplacedPassword()

	p.keepLiveIsolation()
	archive, err := p.packCode(ctx, progress, finish)
	if err != nil {
		return nil, p.withNextSteps(p.explainUnbuilt(err))
	}
	p.applyServerMemory()
	if err := p.recordJobs(); err != nil {
		return nil, err
	}
	if err := p.checkRefusals(); err != nil {
		return nil, err
	}

	archive.Notes = slices.Concat(archive.Notes, p.refusals, p.start.warnings, p.staleOutputWarnings())
	return p.addMigrations(archive)
}

func (p *Project) packCode(ctx context.Context, progress io.Writer, finish func(*source.Program) error) (*bundle.Archive, error) {
	m := p.Manifest
	if m.Container != nil {
		return p.packContainer(ctx, progress)
	}
	if p.isSite() {
		return p.packSite()
	}
	if m.Source == "" {
		archive, err := p.packModule(ctx, progress)
		if err != nil {
			return nil, err
		}
		archive.Notes = append(archive.Notes, p.embeddedVariableWarnings(archive.Wasm)...)
		return archive, nil
	}
	program, err := p.bundle(ctx, progress)
	if err == nil {
		err = checkNoLocalVariables(program.Inputs)
	}
	if err == nil && finish != nil {
		err = finish(program)
	}
	if err != nil {
		return nil, err
	}
	p.Inputs = program.Inputs
	exposure.MarkChecked(m, program.Files)
	dir, located, err := p.locateStaticFiles()
	if err != nil {
		return nil, err
	}
	packed := *m
	packed.Files = located
	if dir != p.Dir { // the paths of the migrations are relative to Dir
		packed.SQL = maps.Clone(m.SQL)
		for name, d := range packed.SQL {
			d.Migrations = ""
			packed.SQL[name] = d
		}
	}

	selector := p.staticSelector()
	selector.Rules += p.migrationIgnoreRules()
	archive, err := p.packBundle(dir, &packed, bundle.Contents{Program: program.Files, Selector: selector})
	if err != nil {
		return nil, err
	}
	archive.Notes = slices.Concat(p.warnings, archive.Notes, program.Notes)
	return archive, nil
}

func (p *Project) bundle(ctx context.Context, progress io.Writer) (*source.Program, error) {
	p.classifyProgram()
	if source.IsPython(p.entryFile) {
		return p.bundlePython(ctx, progress)
	}
	m := p.Manifest
	if p.entryFile != "" && !exists(p.Dir, p.entryFile) {
		return nil, fmt.Errorf("the entry point %s does not exist: %s", filepath.Join(p.Dir, p.entryFile), p.missingOutputAdvice())
	}
	if err := p.checkSuppliedModules(); err != nil {
		return nil, err
	}
	program, err := p.bundleJavaScript()
	if err == nil && p.startsNodeServer(program) && p.defaultToServer() {
		program, err = p.bundleJavaScript()
	}
	if err == nil && p.publishForJavaScript(program) {
		m.Include = slices.DeleteFunc(m.Include, isInPublicDir) // the files need not be in memory too
		program, err = p.bundleJavaScript()
	}
	// The format is only known once the program has been built and its imports have been resolved.
	if err == nil && program.ServiceWorker != p.jsRuntimeConfig.BindingsAreGlobals {
		p.jsRuntimeConfig.BindingsAreGlobals = program.ServiceWorker
		program, err = p.bundleJavaScript()
	}
	if err == nil {
		if names := p.findHeaderSpellings(program); len(names) > 0 {
			p.jsRuntimeConfig.Lambda.HeaderSpellings = names
			program, err = p.bundleJavaScript()
		}
	}
	if err != nil {
		return nil, p.explainBundlingError(err)
	}
	if err := p.checkPagesAreServed(program); err != nil {
		return nil, err
	}
	p.knowsAllInputs = true
	if err := p.addCommands(program); err != nil {
		return nil, err
	}
	p.jobs.ownCode = program.OwnCode
	p.providePort(program)
	p.addContainerAdvice(program)
	if err := p.checkJavaScriptIsolation(program); err != nil {
		return nil, err
	}
	p.checkJavaScriptDatabases(program)
	if manifest.IsServer(m) && !p.isFrameworkServer {
		p.checkDotenv(program)
		for _, name := range slices.Sorted(maps.Keys(program.OwnCode)) {
			p.warnAboutFileWrites(name, program.OwnCode[name])
		}
	}
	p.warnAboutBundledKeys(program.Inputs)
	m.OrderedSteps = m.ImplementsWorkflow()
	m.RPCSessions = program.AnswersServiceCalls()
	if !m.RunsOnV8() {
		m.WasmOnly = !program.FitsV8(p.bundlerOptions(), &p.workerdCompatibility)
		program.Notes = slices.Concat(program.Notes, webAssemblyWarnings(program.Inputs, bundle.V8Advice(m)), p.slowEmailWarnings())
	}
	program.Notes = append(program.Notes, p.temporalWarnings(program)...)
	if m.Wrangler.LateCalls && !m.RunsOnV8() {
		program.Notes = append(program.Notes, `wrangler.late_calls has no effect without runtime = "v8": in WebAssembly, pass late work to ctx.waitUntil, or use a queue`)
	}
	// A program that uses env.ASSETS was written for Workers, so it expects their rules for paths.
	if m.Assets.IsZero() && m.Fallback == "" && m.NotFound == "" && p.bindingByName(assetsBinding).Type == bindAssets && program.ContainsWord(assetsBinding) {
		m.Assets.HTMLHandling = defaultHTMLHandling
	}
	return program, nil
}

func (p *Project) bundleJavaScript() (*source.Program, error) {
	var omitted []*source.MissingClassError
	for {
		program, err := source.Bundle(p.Dir, cmp.Or(p.entryFile, p.Manifest.Source), p.bundlerOptions())
		if err == nil {
			p.loaded = append(p.loaded, program.Loaded...)
		}
		for _, missing := range omitted {
			if err == nil && program.UsesExport(missing.Class) {
				return nil, missing
			}
		}
		missing, ok := errors.AsType[*source.MissingClassError](err)
		if ok && p.isWorkflowClass(missing.Class) {
			return nil, fmt.Errorf("%s does not export the Workflow class %s: export it, or remove the Workflow from the configuration", missing.File, missing.Class)
		}
		if !ok || !p.isLeftoverClass(missing.Class) {
			return program, err
		}
		p.warn("the migration of the class %s is ignored, because %s does not export it and nothing binds it", missing.Class, missing.File)
		omitted = append(omitted, missing)
		delete(p.Manifest.Objects, missing.Class)
		delete(p.jsRuntimeConfig.Namespaces, missing.Class)
	}
}

func (p *Project) bundlerOptions() source.Options {
	m := p.Manifest
	o := source.Options{
		Warm:     m.WarmPaths(),
		Shared:   m.Isolation == "shared",
		Single:   manifest.SharesInstance(m),
		Include:  m.Include,
		Selector: p.privateSelector(selection.Included),
		Platform: p.bundlerPlatformOptions(),
		History:  p.options.History,
	}
	o.NoStartupHooks, o.Classes = p.startupHooksDisabled(), p.exportedClasses()
	if m.RunsOnV8() {
		o.V8 = p.v8Compatibility()
		o.OnlyObjects = len(m.Objects) > 0
		o.Inspect = p.options.Inspect
	}
	o.NamedFiles = p.namedFilesMode()
	o.AsyncStacks = p.hasAsyncStacks()
	// The bundler replaces process.env.NODE_ENV with a constant, which has to agree with the variable.
	if mode, ok := m.Env["NODE_ENV"]; ok {
		define := map[string]string{"process.env.NODE_ENV": fmt.Sprintf("%q", mode)}
		maps.Copy(define, o.Platform.Define)
		o.Platform.Define = define
	}
	return o
}

// namedFilesMode adds no file to a function that lists its files or runs on V8.
func (p *Project) namedFilesMode() source.NamedFiles {
	switch {
	case p.platform.HasWranglerConfig:
		return source.IgnoreNamedFiles
	case p.isWritten("include") || p.Manifest.RunsOnV8():
		return source.ReportNamedFiles
	}
	return source.BundleNamedFiles
}

// startupHooksDisabled reports whether the manifest says startup_hooks = false.
func (p *Project) startupHooksDisabled() bool {
	return p.Manifest.StartupHooks != nil && !*p.Manifest.StartupHooks
}

// locateStaticFiles returns a directory and the path of the static files below it.
func (p *Project) locateStaticFiles() (dir, files string, err error) {
	if p.Manifest.Assets.IsZero() {
		return p.Dir, p.Manifest.Files, nil
	}
	real, err := source.RealPath(filepath.Join(p.realDir, p.staticDir))
	if errors.Is(err, fs.ErrNotExist) {
		return "", "", fmt.Errorf("the assets directory %s does not exist: %s", filepath.Join(p.Dir, p.staticDir), p.missingOutputAdvice())
	}
	if err != nil {
		return "", "", err
	}
	root := source.Root(p.realDir)
	if !source.Contains(root, real) {
		return "", "", fmt.Errorf("the assets directory %s is outside the project %s: copy it into the project, or put both into one workspace", real, root)
	}
	files, err = filepath.Rel(root, real)
	return root, filepath.ToSlash(files), err
}
