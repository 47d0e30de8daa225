package project

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// pythonEngine describes the embedded Python engine to the installer.
var pythonEngine = pyproject.Engine{
	Python:         "3.14",
	Pydantic:       engine.Pydantic,
	PydanticCore:   engine.PydanticCore,
	NativePackages: []string{"pydantic_core", "bcrypt", "cryptography", "_argon2_cffi_bindings", "psycopg_binary", "psycopg_c", "rpds", "jiter"},
}

// loadPython loads the project of a Python file, or of a module:attribute reference in the working directory.
func loadPython(path string, o Options) (p *Project, err error) {
	dir, file, attribute := filepath.Dir(path), filepath.Base(path), ""
	if !exists(path) {
		dir = "."
		if file, attribute, err = pyproject.Resolve(dir, path); err != nil {
			return nil, err
		}
		path = file
	}
	// A dotted name is relative to the working directory. For a file, the project is found from its location.
	if attribute == "" || !filepath.IsLocal(file) {
		real, err := source.RealPath(filepath.Dir(path))
		if err != nil {
			return nil, err
		}
		if root := pyproject.Root(real); root != real || attribute != "" {
			dir = root
			file, _ = filepath.Rel(root, filepath.Join(real, filepath.Base(path))) // cannot fail: the file is inside root
		}
	}
	if p, err = load(dir, file, o); err != nil {
		return nil, err
	}
	if filepath.Clean(p.entryFile) != file {
		return nil, fmt.Errorf("%s declares the function %s, whose entry point is not %s: write source = %q in that manifest, or move the file to a folder of its own", filepath.Join(dir, bundle.ManifestName), p.Manifest.Name, file, file)
	}
	p.pythonAppAttribute = cmp.Or(attribute, p.pythonAppAttribute)
	return p, nil
}

// resolvePythonReference replaces a source of the form module:attribute with its file, which nodes use to select the engine.
func (p *Project) resolvePythonReference() (err error) {
	m := p.Manifest
	if !pyproject.IsReference(m.Source) || exists(p.Dir, m.Source) {
		return nil
	}
	if p.entryFile, p.pythonAppAttribute, err = pyproject.Resolve(p.Dir, m.Source); err != nil {
		return fmt.Errorf("source: %w", err)
	}
	if m.Wasm == m.Source {
		m.Wasm = p.entryFile
	}
	m.Source = p.entryFile
	return nil
}

// detectPythonProject runs before JavaScript is detected, because a Python project may have scripts for its front end.
func (p *Project) detectPythonProject() error {
	started, _ := p.startedPythonApp()
	if (started == "" && !pyproject.IsProject(p.Dir)) || p.platformStartsJavaScript() {
		return nil
	}
	return p.detectPython()
}

func (p *Project) detectPython() error {
	p.entryFile, p.pythonAppAttribute = p.findPythonApp()
	return nil
}

// findPythonApp returns the entry point of a Python project, or an empty file.
func (p *Project) findPythonApp() (file, attribute string) {
	if file, attribute := p.startedPythonApp(); file != "" {
		return file, attribute
	}
	if c := &p.start.Start; c.File == startup.Procfile {
		return pyproject.Detect(p.Dir, c.Text)
	}
	return pyproject.Detect(p.Dir, "")
}

func (p *Project) startedPythonApp() (file, attribute string) {
	if p.start.Start.IsScript() {
		return "", ""
	}
	return pyproject.StartedApp(p.Dir, &p.start.Start)
}

func (p *Project) bundlePython(ctx context.Context, progress io.Writer) (*source.Program, error) {
	m, entry := p.Manifest, filepath.ToSlash(filepath.Clean(p.entryFile))
	contents, err := pyproject.Collect(ctx, pyproject.Config{
		Dir:            p.realDir,
		Entry:          entry,
		ImportRoot:     p.pythonImportRoot,
		Include:        m.Include,
		Engine:         pythonEngine,
		Progress:       progress,
		Doubt:          p.replacedImageAdvice(),
		Layers:         p.pythonLayers,
		EnginePydantic: m.EnginePydantic,
		Databases:      p.databaseFiles(),
		ProvidesBoto3:  p.isPythonLambda(),
	})
	if err != nil {
		return nil, err
	}
	p.Omitted = contents.Omitted

	ownCode := maps.Clone(contents.Files)
	maps.DeleteFunc(ownCode, func(name string, _ []byte) bool {
		return !source.IsPython(name) || strings.HasPrefix(name, pyproject.LibDir+"/")
	})
	if err := p.checkPythonIsolation(ownCode); err != nil {
		return nil, err
	}
	p.publishForPython(ownCode)
	p.warnAboutPythonCode(ownCode, contents.SQLiteFiles())

	if !manifest.SharesInstance(m) {
		contents.Warnings = append(contents.Warnings, source.PythonBroadcastWarnings(contents.Files)...)
	}
	config := p.finalRuntimeConfig()
	settings := map[string]any{
		"name": m.Name, "warm": m.WarmPaths(), "shares_random": m.Isolation == "image" || manifest.SharesInstance(m), "timeout": config.Lambda.TimeoutMillis, "memory": config.Lambda.MemoryMiB,
		"lambda": config.Lambda, "startup_hooks": !p.startupHooksDisabled(),
		"strips_prefix": slices.ContainsFunc(m.Routes, func(r perigee.Route) bool { return r.StripPrefix }),
	}
	if !p.acceptsDjangoDebug() {
		settings["refuses_django_debug"] = true
	}
	if p.pythonAppAttribute != "" {
		settings["attribute"] = p.pythonAppAttribute
	}
	if len(config.Triggers) > 0 {
		settings["triggers"] = config.Triggers
	}
	if config.Vercel != nil {
		config.Vercel["files"] = !m.Assets.IsZero()
		settings["vercel"] = config.Vercel
		p.routeFilesThroughVercelRules()
	}
	return source.PythonProgram(entry, contents, settings)
}

var pythonLambdaPattern = regexp.MustCompile(`(?m)^((def )?lambda_handler\b|def \w+\(\s*_?event\b[^)]*,\s*_?(context|ctx)\b)`)

func (p *Project) isPythonLambda() bool {
	text, _ := strict.ReadSource(filepath.Join(p.Dir, p.entryFile)) // collecting the project reports the error
	return p.jsRuntimeConfig.Lambda.Routes != nil || p.Manifest.Lambda.Handler != "" || pythonLambdaPattern.Match(text)
}

// addPythonHandler adds a handler such as "orders/api.create", which is relative to codeDir. All handlers must have the
// same codeDir, because they share one interpreter, in which modules with equal names would replace each other.
func (p *Project) addPythonHandler(codeDir, handler string) (handlerRef, error) {
	codeDir, export := path.Clean(codeDir), path.Ext(handler)
	if export == "" || !filepath.IsLocal(codeDir) {
		return handlerRef{}, fmt.Errorf("invalid handler %q in %s: expected module.function in a directory of the project", handler, codeDir)
	}
	if p.pythonImportRoot != "" && p.pythonImportRoot != codeDir {
		return handlerRef{}, fmt.Errorf("the Python functions have different code directories, %s and %s: deploy them separately", p.pythonImportRoot, codeDir)
	}
	module := strings.ReplaceAll(path.Clean(strings.TrimSuffix(handler, export)), "/", ".")
	file, _, err := pyproject.Resolve(filepath.Join(p.Dir, codeDir), module)
	file = path.Join(codeDir, file)
	p.entryFile, p.pythonImportRoot = cmp.Or(p.entryFile, file), codeDir
	return handlerRef{File: file, Export: export[1:], Module: module}, err
}
