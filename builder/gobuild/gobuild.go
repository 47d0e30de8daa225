// Package gobuild compiles a Go program with an ordinary main function into a function's module. It runs the go
// command on the author's machine, and changes neither the project nor the Go installation.
//
// A build overlay adds an adapter to the program (see the directory overlay) and hooks to a few exported functions of
// the standard library (see stdlibHooks). The adapter runs main until it starts an HTTP server or asks the AWS Lambda runtime
// API for an event, and then passes the function's requests to it.
//
// Under WASI, Go's listeners exist only in memory, so the host cannot connect to them. The compiler type-checks the hooks,
// whereas a go:linkname to a private function could break silently.
package gobuild

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/build"
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/sys/subprocess"
)

// Config describes a build.
type Config struct {
	Dir      string   // the go command's working directory
	Package  string   // the main package, as an import path or as a path that starts with a dot
	Flags    []string // additional build flags
	Function string   // the function's name in Lambda events

	Queues map[string]string // the queue names in SQS events, by the path of their trigger

	// LambdaHTTP is the payload format of Lambda's HTTP events, or "off". If it is empty, it is inferred from the event
	// types that the program uses.
	LambdaHTTP string

	KeepsMemory bool // an instance serves many requests without a reset
}

// Module is a compiled program.
type Module struct {
	Wasm        []byte
	UsesAdapter bool // false if the program registers its handler with the guest package
	Lambda      bool // the program imports the Lambda runtime

	Source []byte // the text of the main module's Go files

	CgoPackages []string // the packages whose C code was left out
	UsesSQL     bool     // the program imports a driver for the function's databases
}

// ManualAdapterAdvice is the advice for a program that cannot be adapted.
const ManualAdapterAdvice = `add these two lines to the program instead, and build it with -buildmode=c-shared (see docs/write/go.md):
	import "` + guestImportPath + `"
	func init() { guest.Serve(yourHandler) }`

const (
	minGoVersion     = "go1.26" // the guest package's language version; a higher one would break the go.mod of existing functions
	testedGoVersion  = "go1.27" // the newest release that the adapter is tested with
	guestImportPath  = "github.com/perigee-edge/perigee/guest"
	lambdaImportPath = "github.com/aws/aws-lambda-go/lambda"
)

type builder struct {
	Config
	tempDir   string // a temporary directory
	goroot    string
	goVersion string
	goFlags   string
	goWork    string // the workspace file, if any
	modCache  string
	env       []string
	packages  []goPackage       // dependencies first, the main package last
	overlay   map[string][]byte // generated and patched source files, by absolute path; nil hides a file
}

// goPackage is part of the output of go list.
type goPackage struct {
	Dir, ImportPath, Name   string
	GoFiles, IgnoredGoFiles []string
	EmbedFiles              []string
	Standard                bool
	Incomplete              bool // the package or a dependency has an error
	Module                  struct {
		Main        bool
		Path, GoMod string
	}
}

var guestCallPattern = regexp.MustCompile(`\bguest\.(Serve|Middleware)\(`)

// Build compiles a program.
func Build(ctx context.Context, config Config) (*Module, error) {
	work, err := os.MkdirTemp("", "perigee-go-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(work)
	b := &builder{
		Config:  config,
		tempDir: work,
		env:     []string{"GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0"},
		overlay: map[string][]byte{},
	}
	if err := b.findToolchain(ctx); err != nil {
		return nil, err
	}
	// Errors are tolerated at first, because a SQLite driver that does not compile for WASI will be replaced.
	err = b.listPackages(ctx, "-e")
	drivers := b.importedSQLiteDrivers()
	if len(drivers) == 0 && (err != nil || b.mainPackage().Incomplete) {
		err = b.listPackages(ctx)
	}
	if err != nil {
		return nil, err
	}
	if err := b.checkEmbeddedFiles(); err != nil {
		return nil, err
	}
	for _, p := range drivers {
		if err := b.replaceSQLiteDriver(ctx, p); err != nil {
			return nil, err
		}
	}
	b.addPortabilityTags()
	b.markLogTimestamps()
	reseeds := b.reseedGenerators()
	source, err := b.mainModuleSource()
	if err != nil {
		return nil, err
	}
	m := &Module{
		UsesAdapter: !b.imports(guestImportPath) || !guestCallPattern.Match(source),
		Lambda:      b.imports(lambdaImportPath),
		CgoPackages: cgoPackages(b.packages),
		Source:      source,
	}
	m.UsesSQL = len(drivers) > 0 || b.imports(sqlImportPath)
	if m.UsesAdapter {
		if err := b.addStdlibHooks(); err != nil {
			return nil, fmt.Errorf("cannot adapt a main function with %s: %w; use %s, or %s", b.goVersion, err, testedGoVersion, ManualAdapterAdvice)
		}
		if err := b.addAdapter(source); err != nil {
			return nil, err
		}
		if reseeds {
			b.spreadStartupSeeds()
		}
	}
	if m.Wasm, err = b.compile(ctx); err != nil {
		return nil, err
	}
	if m.UsesAdapter && !m.Lambda && !bytes.Contains(m.Wasm, []byte(httpServeSymbol)) {
		return nil, fmt.Errorf("%s neither starts a net/http server nor calls lambda.Start: %s", b.mainPackage().ImportPath, ManualAdapterAdvice)
	}
	return m, nil
}

func (b *builder) runGo(ctx context.Context, args ...string) ([]byte, error) {
	program := "go"
	if b.goroot != "" {
		program = filepath.Join(b.goroot, "bin", "go")
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stderr, cmd.WaitDelay = b.Dir, &stderr, time.Second
	cmd.Env = append(subprocess.BuildEnviron(cmd), b.env...)
	out, err := cmd.Output()
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.Is(err, exec.ErrNotFound):
		return nil, fmt.Errorf("building a Go program needs the go command: install %s or later", minGoVersion)
	case err != nil && b.isUnportable(stderr.Bytes()):
		return nil, fmt.Errorf("go %s for wasip1 in %s: %v\n%s\nif this code needs cgo or Linux, %s", args[0], b.Dir, err, bytes.TrimSpace(stderr.Bytes()), advice.Container)
	case err != nil:
		return nil, fmt.Errorf("go %s for wasip1 in %s: %v\n%s", args[0], b.Dir, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}

// findToolchain pins the toolchain that the go command selects for the project.
func (b *builder) findToolchain(ctx context.Context) error {
	out, err := b.runGo(ctx, "env", "-json", "GOROOT", "GOVERSION", "GOMODCACHE", "GOFLAGS", "GOWORK")
	if err != nil {
		return err
	}
	var env struct{ GOROOT, GOVERSION, GOMODCACHE, GOFLAGS, GOWORK string }
	if err := json.Unmarshal(out, &env); err != nil {
		return fmt.Errorf("read the output of go env: %w", err)
	}
	b.goroot, b.goVersion, b.goFlags, b.goWork, b.modCache = env.GOROOT, env.GOVERSION, env.GOFLAGS, env.GOWORK, env.GOMODCACHE
	if version.IsValid(b.goVersion) && version.Compare(b.goVersion, minGoVersion) < 0 {
		return fmt.Errorf("%s is too old to build a function: install %s or later, or set GOTOOLCHAIN=%[2]s.0", b.goVersion, minGoVersion)
	}
	// Overlays do not apply to paths in the module cache, which is where downloaded toolchains are.
	if b.inModuleCache(b.goroot) {
		b.goroot = filepath.Join(b.tempDir, "goroot")
		err = osfile.LinkDir(env.GOROOT, b.goroot)
	}
	b.env = append(b.env, "GOROOT="+b.goroot, "GOTOOLCHAIN=local")
	return err
}

func (b *builder) inModuleCache(path string) bool {
	return strings.HasPrefix(path, b.modCache+string(filepath.Separator))
}

func (b *builder) listPackages(ctx context.Context, flags ...string) error {
	b.packages = nil
	out, err := b.runGo(ctx, slices.Concat([]string{"list", "-deps", "-buildvcs=false", "-json=Dir,ImportPath,Name,GoFiles,IgnoredGoFiles,EmbedFiles,Standard,Incomplete,Module"}, flags, b.Flags, []string{"--", b.Package})...)
	if err != nil {
		return err
	}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p goPackage
		if err := decoder.Decode(&p); err != nil {
			return fmt.Errorf("read the output of go list: %w", err)
		}
		b.packages = append(b.packages, p)
	}
	if len(b.packages) == 0 || b.mainPackage().Name != "main" || !b.mainPackage().Module.Main {
		return fmt.Errorf("%s is not a main package of the module in %s: set source in perigee.toml to the file with func main", b.Package, b.Dir)
	}
	return nil
}

// checkEmbeddedFiles refuses a backup that a pattern of go:embed matches.
func (b *builder) checkEmbeddedFiles() error {
	for _, p := range b.packages {
		for _, name := range p.EmbedFiles {
			if file := filepath.Join(p.Dir, name); !p.Standard && !b.inModuleCache(file) && selection.IsBackupFile(file) {
				return fmt.Errorf("cannot embed %s, which %s: %s", file, selection.BackupReason, selection.BackupAdvice)
			}
		}
	}
	return nil
}

func (b *builder) mainPackage() goPackage { return b.packages[len(b.packages)-1] }

func (b *builder) imports(path string) bool {
	return slices.ContainsFunc(b.packages, func(p goPackage) bool { return p.ImportPath == path })
}

// importsGuest reports whether the program has its own copy of the guest module.
func (b *builder) importsGuest() bool {
	return b.imports(guestImportPath) || b.imports(guestImportPath+"/outbound")
}

// addPortabilityTags selects the file in which lib/pq looks up the default user name. Its constraint lists operating
// systems and omits wasip1, and overlays do not apply to the module cache. No current port of Go is called rumprun.
func (b *builder) addPortabilityTags() {
	if !slices.ContainsFunc(b.packages, func(p goPackage) bool {
		return p.ImportPath == "github.com/lib/pq" && slices.Contains(p.IgnoredGoFiles, "user_posix.go") && !slices.Contains(p.GoFiles, "user_other.go")
	}) {
		return
	}
	var own string // the go command uses only the last -tags flag
	for _, flag := range slices.Concat(strings.Fields(b.goFlags), b.Flags) {
		if name, tags, _ := strings.Cut(flag, "="); strings.TrimLeft(name, "-") == "tags" {
			own = "," + tags
		}
	}
	b.Flags = append(slices.Clip(b.Flags), "-tags=rumprun"+own)
}

// cgoPackages returns the packages that would use cgo on Linux. Many of them compile without it, and then fail at run time.
func cgoPackages(packages []goPackage) (paths []string) {
	linux := build.Default
	linux.GOOS, linux.GOARCH, linux.CgoEnabled = "linux", "amd64", true
	for _, p := range packages {
		if p.Standard || len(p.IgnoredGoFiles) == 0 || sqliteDrivers[p.Module.Path] != nil || p.Module.Path == "modernc.org/libc" {
			continue
		}
		if found, err := linux.ImportDir(p.Dir, 0); err == nil && len(found.CgoFiles) > 0 {
			paths = append(paths, p.ImportPath)
		}
	}
	return paths
}

// mainModuleSource returns the concatenated source of the program without its dependencies.
func (b *builder) mainModuleSource() (source []byte, err error) {
	for _, p := range b.packages {
		if !p.Module.Main || strings.HasPrefix(p.ImportPath, guestImportPath) {
			continue
		}
		for _, name := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				return nil, err
			}
			source = append(source, text...)
		}
	}
	return source, nil
}

func (b *builder) compile(ctx context.Context) ([]byte, error) {
	replace := map[string]string{}
	for path, content := range b.overlay {
		if content == nil {
			replace[path] = ""
			continue
		}
		replace[path] = filepath.Join(b.tempDir, fmt.Sprintf("%d-%s", len(replace), filepath.Base(path)))
		if err := os.WriteFile(replace[path], content, 0o600); err != nil {
			return nil, err
		}
	}
	overlay, wasm := filepath.Join(b.tempDir, "overlay.json"), filepath.Join(b.tempDir, "main.wasm")
	text, _ := json.Marshal(map[string]any{"Replace": replace}) // encoding strings cannot fail
	if err := os.WriteFile(overlay, text, 0o600); err != nil {
		return nil, err
	}
	args := []string{"build", "-buildmode=c-shared", "-trimpath", "-buildvcs=false", "-overlay", overlay, "-o", wasm}
	if _, err := b.runGo(ctx, slices.Concat(args, b.Flags, []string{"--", b.Package})...); err != nil {
		if !version.IsValid(b.goVersion) || version.Compare(version.Lang(b.goVersion), testedGoVersion) > 0 {
			err = fmt.Errorf("%w\nthe adapter for main functions is tested with %s; if the error is not in your code, use that version, or %s", err, testedGoVersion, ManualAdapterAdvice)
		}
		return nil, err
	}
	return os.ReadFile(wasm)
}
