package gobuild

import (
	"bytes"
	"cmp"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/builder/release"
	"github.com/perigee-edge/perigee/runtime/host/lambda"
)

// overlayFiles end in .txt because they only compile against the standard library with hooks.
//
//go:embed overlay
var overlayFiles embed.FS

func overlayFile(name string) []byte {
	text, _ := overlayFiles.ReadFile("overlay/" + name + ".go.txt") // reading an embedded file cannot fail
	return text
}

type stdlibHook struct{ file, receiver, function string }

// stdlibHooks lists the functions of the standard library that are renamed from X to originalX. The files overlay/std_*
// define their replacements. All are exported, so Go's compatibility promise covers their signatures, and only their
// location can change between releases.
var stdlibHooks = []stdlibHook{
	{"net/dial.go", "Dialer", "DialContext"},
	{"net/dial.go", "ListenConfig", "Listen"},
	{"net/lookup.go", "Resolver", "LookupHost"},
	{"net/http/server.go", "Server", "Serve"},
	{"net/http/server.go", "Server", "ServeTLS"},
	{"net/http/roundtrip.go", "Transport", "RoundTrip"},
	{"os/signal/signal.go", "", "Notify"},
}

// afterFuncHook is only added for a program that needs it, because most of the standard library is then compiled again.
var afterFuncHook = stdlibHook{"time/sleep.go", "", "AfterFunc"}

func (b *builder) addStdlibHooks() error {
	for _, h := range stdlibHooks {
		if err := b.addHook(h); err != nil {
			return err
		}
	}
	return nil
}

func (b *builder) addHook(h stdlibHook) (err error) {
	file := filepath.Join(b.goroot, "src", h.file)
	if b.overlay[file] == nil {
		if b.overlay[file], err = os.ReadFile(file); err != nil {
			return err
		}
	}
	prefix := "func "
	if h.receiver != "" {
		prefix += `\(\w+ \*` + h.receiver + `\) `
	}
	declaration := regexp.MustCompile(`(?m)^(` + prefix + `)(` + h.function + `\()`)
	if !declaration.Match(b.overlay[file]) {
		return fmt.Errorf("%s does not declare %s", h.file, h.function)
	}
	b.overlay[file] = declaration.ReplaceAll(b.overlay[file], []byte("${1}original${2}"))
	b.overlay[filepath.Join(filepath.Dir(file), "perigee.go")] = overlayFile("std_" + path.Base(path.Dir(h.file)))
	return nil
}

// loggerFiles are the files in which the standard library's loggers read the clock.
var loggerFiles = []string{"log/log.go", "log/slog/logger.go"}

// markLogTimestamps lets the host tell the timestamps of log lines from other reads of the clock, which could seed a
// generator and therefore prevent a snapshot. If a Go release moves the reads, they count as ordinary ones again.
func (b *builder) markLogTimestamps() {
	for _, name := range loggerFiles {
		file := filepath.Join(b.goroot, "src", name)
		text, _ := os.ReadFile(file)
		if !bytes.Contains(text, []byte("time.Now()")) {
			continue
		}
		b.overlay[file] = append(bytes.ReplaceAll(text, []byte("time.Now()"), []byte("perigeeNow()")), "\nvar _ time.Time // keeps the import in use\n"...)
		b.overlay[filepath.Join(filepath.Dir(file), "perigee.go")] = bytes.Replace(overlayFile("std_log"), []byte("package log"), []byte("package "+path.Base(path.Dir(name))), 1)
	}
}

// adapterDir is the adapter's package, below the main package. As part of the program's own module, it needs no entry
// in go.mod or vendor.
const adapterDir = "perigeeadapter"

func (b *builder) addAdapter(source []byte) error {
	main := b.mainPackage()
	adapter := main.ImportPath + "/" + adapterDir
	rewrites := []string{`"ADAPTER`, `"` + adapter}
	files := map[string][]byte{"server.go": overlayFile("server"), "goroutines.go": overlayFile("goroutines"), "../perigee_main.go": overlayFile("main")}

	// A module can contain only one copy of the guest package, because of its exports.
	if !b.importsGuest() {
		guest, err := release.GuestModuleFiles()
		if err == nil {
			err = addPackages(files, "guest", guest)
		}
		if err != nil {
			return err
		}
		// Libraries expect http.DefaultTransport to be an *http.Transport while they initialize.
		rewrites = append(rewrites, `"`+guestImportPath, `"`+adapter+"/guest", "http.DefaultTransport = ", "http.PerigeeTransport = ")
	}
	if b.imports(lambdaImportPath) {
		if err := addPackages(files, "lambda", lambda.Source); err != nil {
			return err
		}
		files["lambda.go"], files["lambda/triggers.go"] = overlayFile("lambda"), overlayFile("lambda_triggers")
		files["lambda.go"] = fmt.Appendf(files["lambda.go"], "\nvar headerSpellings = %#v\n", headerSpellings(source))
	}
	setsTimers := !b.KeepsMemory && bytes.Contains(source, []byte("time.AfterFunc(")) && b.addHook(afterFuncHook) == nil
	if setsTimers {
		files["timers.go"] = overlayFile("timers")
	}
	files["config.go"] = fmt.Appendf(nil, "package perigeeadapter\n\nconst functionName, lambdaHTTP, usesPgx, keepsMemory = %q, %q, %t, %t\n\nvar queueByPath = %#v\n",
		b.Function, cmp.Or(b.LambdaHTTP, inferLambdaHTTPFormat(source)), b.imports("github.com/jackc/pgx/v5/pgconn"), b.KeepsMemory, b.Queues)
	files["config.go"] = fmt.Appendf(files["config.go"], "\nconst modulePath, startsGoroutines = %q, %t\n",
		main.Module.Path, goStatementPattern.Match(source) && !b.imports(lambdaImportPath))

	rewrite := strings.NewReplacer(rewrites...)
	for name, text := range files {
		b.overlay[filepath.Join(main.Dir, adapterDir, name)] = withLanguageVersion(rewrite.Replace(string(text)))
	}
	return nil
}

var goStatementPattern = regexp.MustCompile(`\bgo (func\b|[\w.]+\()`)

// withLanguageVersion adds a constraint that raises a file's language version above that of its module's go.mod.
func withLanguageVersion(text string) []byte {
	return []byte("//go:build " + minGoVersion + "\n\n" + text)
}

// addPackages copies the Go files of a tree to dir, except for those of native builds.
func addPackages(files map[string][]byte, dir string, tree fs.FS) error {
	return fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		if err == nil && path.Ext(name) == ".go" && !strings.HasSuffix(name, "_other.go") {
			files[dir+"/"+name], err = fs.ReadFile(tree, name)
		}
		return err
	})
}

var (
	httpAPIEventPattern    = regexp.MustCompile(`\.(APIGatewayV2HTTPRequest|LambdaFunctionURLRequest)\b|\blambdaurl\.|adapter\.NewV2\(`)
	restAPIEventPattern    = regexp.MustCompile(`\.APIGatewayProxyRequest\b|adapter\.New\(`)
	albEventPattern        = regexp.MustCompile(`\.ALBTargetGroupRequest\b|adapter\.NewALB\(`)
	backgroundEventPattern = regexp.MustCompile(`\bevents\.\w+Event\b`)
)

// inferLambdaHTTPFormat chooses the payload format. Go ignores unknown JSON fields, so a handler that got the wrong
// format would see an empty request. Clients may not invoke a handler for queues or schedules.
func inferLambdaHTTPFormat(source []byte) string {
	switch {
	case httpAPIEventPattern.Match(source):
	case restAPIEventPattern.Match(source):
		return "1.0"
	case albEventPattern.Match(source):
		return "alb"
	case backgroundEventPattern.Match(source):
		return "off"
	}
	return "2.0"
}
