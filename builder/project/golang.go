package project

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/builder/gobuild"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// goWasmFileName is the value of the manifest's wasm key for a Go program that is built from source. No such file is
// written.
const goWasmFileName = "main.wasm"

func isGo(file string) bool { return filepath.Ext(file) == ".go" }

// goModuleDir returns the nearest directory with a go.mod at or above an absolute directory, or "".
func goModuleDir(dir string) string {
	for at := range source.Ancestors(dir) {
		if exists(at, "go.mod") {
			return at
		}
	}
	return ""
}

// loadGo loads the project of a file in a main package. Its directory is the nearest one with a manifest or a go.mod.
func loadGo(file string, o Options) (*Project, error) {
	real, err := source.RealPath(file)
	if err != nil {
		return nil, err
	}
	for dir := range source.Ancestors(filepath.Dir(real)) {
		if exists(dir, bundle.ManifestName) || exists(dir, "go.mod") {
			rel, _ := filepath.Rel(dir, real) // cannot fail: dir is an ancestor
			p, err := load(dir, rel, o)
			if err == nil && (!isGo(p.entryFile) || filepath.Dir(p.entryFile) != filepath.Dir(rel)) {
				return nil, fmt.Errorf("%s declares another program: deploy the manifest's directory, or write source = %q in the manifest", filepath.Join(dir, bundle.ManifestName), rel)
			}
			return p, err
		}
	}
	return nil, fmt.Errorf("%s is not in a Go module: run `go mod init` in the project's directory", file)
}

// detectGo finds the main package. It skips Perigee's own checkout, where `perigee dev` starts an empty cluster.
func (p *Project) detectGo() error {
	module := goModuleDir(p.realDir)
	if module == "" || exists(module, "cmd", "perigee") || p.platformStartsJavaScript() {
		return nil
	}
	files := gobuild.FindMain(p.Dir)
	if started := slices.IndexFunc(files, p.isStartedGoPackage); started >= 0 {
		files = files[started : started+1]
	}
	if slices.ContainsFunc(files, func(file string) bool { return path.Dir(file) != path.Dir(files[0]) }) {
		return fmt.Errorf("%s has several Go programs: name one of %s on the command line, or as source in perigee.toml", p.Dir, strings.Join(files, ", "))
	}
	if len(files) > 0 {
		p.entryFile = files[0]
	}
	return nil
}

// isStartedGoPackage reports whether the start command names the package of a file.
func (p *Project) isStartedGoPackage(file string) bool {
	c := &p.start.Start
	return p.startsGoProgram(file) && (c.Program == "go" || path.Base(c.Program) == path.Base(path.Dir(file)))
}

// completeGoManifest rewrites the manifest to describe a WebAssembly module, so that nodes need not know about Go source.
func (p *Project) completeGoManifest() error {
	m := p.Manifest
	if m.Wasm != m.Source {
		return fmt.Errorf("%s has both source and wasm: remove one of them", bundle.ManifestName)
	}
	m.Source, m.Wasm = "", goWasmFileName
	if p.Unnamed = m.Name == ""; p.Unnamed {
		m.Name = toDNSLabel(filepath.Base(p.realDir))
	}
	return nil
}

// packModule packs a WebAssembly function. It builds a Go program from source if the project names the source, or if
// the module is a Go server that could not receive requests as it was built.
func (p *Project) packModule(ctx context.Context, progress io.Writer) (*bundle.Archive, error) {
	if p.spinApp != nil {
		return p.packSpin()
	}
	if p.cargoArtifact != "" || p.washComponent != "" {
		return p.packComponent(ctx)
	}
	if isGo(p.entryFile) {
		if !exists(p.Dir, p.entryFile) {
			return nil, fmt.Errorf("source: %s does not exist in %s", p.entryFile, p.Dir)
		}
		return p.packGo(ctx, progress, gobuild.Config{Package: "./" + filepath.ToSlash(filepath.Dir(p.entryFile))})
	}
	archive, err := p.packBundle(p.Dir, p.Manifest, bundle.Contents{Selector: p.moduleSelector(p.readModule(), false)})
	if err != nil {
		return nil, err
	}
	config, unadapted := gobuild.DetectMissingAdapter(archive.Wasm)
	if !unadapted {
		return archive, nil
	}
	problem := p.Manifest.Wasm + " is a Go server or Lambda function, which cannot receive requests because it was built without Perigee's adapter"
	if goModuleDir(p.realDir) == "" {
		return nil, fmt.Errorf("%s: deploy the directory with its source, or %s", problem, gobuild.ManualAdapterAdvice)
	}
	p.warn(`%s, so it was rebuilt from the current source: replace wasm with source = "main.go" in perigee.toml, and pass any build flags in GOFLAGS`, problem)
	if archive, err = p.packGo(ctx, progress, config); err != nil {
		return nil, fmt.Errorf("%s, and rebuilding it failed: %w", problem, err)
	}
	return archive, nil
}

func (p *Project) packGo(ctx context.Context, progress io.Writer, config gobuild.Config) (*bundle.Archive, error) {
	m := p.Manifest
	config.Dir, config.Function, config.LambdaHTTP, config.Queues = p.realDir, m.Name, p.lambdaHTTP(), map[string]string{}

	// Only the build shows whether a new program is a server, so its module must not depend on that. The adapter learns it
	// when it runs.
	config.KeepsMemory = m.Isolation == "shared" || m.Isolation == "single"
	for _, t := range m.On {
		if t.Queue != "" {
			config.Queues[t.Where()] = t.Queue
		}
	}
	fmt.Fprintf(progress, "building %s with go\n", m.Name)
	module, err := gobuild.Build(ctx, config)
	if err != nil {
		return nil, err
	}
	if len(module.CgoPackages) > 0 {
		p.warn("built without the C code of %s, because WebAssembly has no cgo: unless a package has a fallback, it fails when it is used, so replace it with one in pure Go, or %s", strings.Join(module.CgoPackages, ", "), advice.Container)
	}
	if goProcessPattern.Match(module.Source) {
		p.warnAboutProcesses("code that calls exec.Command")
	}
	if module.UsesSQL {
		p.checkGoDatabases(module.Source)
	}
	if module.UsesAdapter && !module.Lambda {
		p.defaultToServer()
		if err := p.expectMemory(); err != nil {
			return nil, err
		}
	}
	if manifest.IsServer(m) {
		p.warnAboutFileWrites("the program", module.Source)
	}
	if !manifest.SharesInstance(m) {
		p.warnings = append(p.warnings, source.GoBroadcastWarnings(module.Source)...)
	}
	p.jobs.isLambda = module.Lambda
	if module.Lambda {
		p.setVariable("LAMBDA_TASK_ROOT", "/")
		if !slices.Contains(m.Secrets, "AWS_DEFAULT_REGION") {
			p.setVariable("AWS_REGION", cmp.Or(m.Env["AWS_DEFAULT_REGION"], "us-east-1"))
		}
		if region := m.Env["AWS_REGION"]; region != "" {
			p.setVariable("AWS_DEFAULT_REGION", region)
		}
		p.setVariable("AWS_LAMBDA_FUNCTION_NAME", m.Name)
		p.setVariable("AWS_LAMBDA_FUNCTION_VERSION", "$LATEST")
		p.setVariable("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", fmt.Sprint(int(m.Limits.Memory/perigee.MiB)))
	}
	// Included files are packed in place of the static files. They stay private, because the Go adapter never passes a
	// request on to the static file server.
	packed, selector := *m, p.moduleSelector(module.Wasm, module.UsesAdapter)
	if module.UsesAdapter && m.Files == "" {
		if selector.Rules, err = p.goIncludeRules(); err != nil {
			return nil, err
		}
		packed.Files = "."
	} else if len(m.Include) > 0 {
		return nil, fmt.Errorf("in a Go program, the key include cannot be combined with the key files or with guest.Serve: put the files into %s", cmp.Or(m.Files, "the static files directory (the key files in perigee.toml)"))
	}
	archive, err := p.packBundle(p.Dir, &packed, bundle.Contents{Wasm: module.Wasm, Selector: selector})
	if err != nil {
		return nil, err
	}
	archive.Notes = append(p.warnings, archive.Notes...)
	return archive, nil
}

// goIncludeRules returns ignore rules that select the files which the program may read. Without include, these are the
// conventional directories, and other possible inputs get a warning.
func (p *Project) goIncludeRules() (string, error) {
	include := p.Manifest.Include
	if include == nil {
		var omitted []string
		include, omitted = p.defaultGoFiles(".")
		if len(omitted) > 0 {
			p.warn("files left out: %s; if the program opens any of them, set include in perigee.toml to all files that it opens", strings.Join(omitted, ", "))
		}
	}
	var exclude, keep string
	for _, name := range include {
		if !exists(p.Dir, name) {
			return "", fmt.Errorf("include: %s does not exist in %s", name, p.Dir)
		}
		name = strings.NewReplacer("[", `\[`, "*", `\*`, "?", `\?`).Replace(path.Clean("/" + name))
		keep += "!" + name + "\n!" + path.Join(name, "**") + "\n"
		for dir := path.Dir(name); dir != "/"; dir = path.Dir(dir) {
			exclude, keep = exclude+dir+"/*\n", keep+"!"+dir+"\n"
		}
	}
	return "/*\n" + exclude + keep, nil
}

// defaultGoFiles returns the conventional directories in dir, and the other entries that the program might open.
func (p *Project) defaultGoFiles(dir string) (include, omitted []string) {
	entries, _ := os.ReadDir(filepath.Join(p.Dir, dir)) // an unreadable directory is of no use to the program
	for _, entry := range entries {
		switch name := path.Join(dir, entry.Name()); {
		case p.isMigrationsDir(name): // the deploy applies these files
		case entry.IsDir() && slices.Contains([]string{"assets", "html", "public", "static", "templates", "views"}, entry.Name()):
			include = append(include, name)
		case entry.IsDir() && (name == "web" || name == "ui"):
			nested, others := p.defaultGoFiles(name)
			include, omitted = append(include, nested...), append(omitted, others...)
		case mayBeOpenedByGoProgram(filepath.Join(p.Dir, dir), entry):
			omitted = append(omitted, name)
		}
	}
	return include, omitted
}

// mayBeOpenedByGoProgram reports whether an entry looks like configuration or content, or is a directory with such
// files.
func mayBeOpenedByGoProgram(dir string, entry os.DirEntry) bool {
	name := entry.Name()
	if name[0] == '.' || slices.Contains([]string{bundle.ManifestName, "vendor", "node_modules", "testdata"}, name) {
		return name == ".env"
	}
	if !entry.IsDir() {
		return slices.Contains(strings.Fields(".json .yaml .yml .toml .ini .conf .env .html .tmpl .gohtml .css .csv .txt .sql"), filepath.Ext(name))
	}
	dir = filepath.Join(dir, name)
	children, _ := os.ReadDir(dir) // an unreadable directory is of no use to the program
	return slices.ContainsFunc(children, func(child os.DirEntry) bool { return mayBeOpenedByGoProgram(dir, child) })
}
