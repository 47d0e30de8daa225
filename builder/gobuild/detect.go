package gobuild

import (
	"bytes"
	"io/fs"
	"os"
	"regexp"
	"runtime/debug"
	"slices"
)

var mainFuncPattern = regexp.MustCompile(`(?m)^func main\(\)`)

// FindMain returns the files with a main function at the top of a module or, if there are none, in cmd.
func FindMain(dir string) (files []string) {
	tree := os.DirFS(dir)
	for _, pattern := range []string{"*.go", "cmd/*.go", "cmd/*/*.go"} {
		files, _ = fs.Glob(tree, pattern) // the patterns are valid
		files = slices.DeleteFunc(files, func(name string) bool {
			text, err := fs.ReadFile(tree, name)
			return err != nil || !mainFuncPattern.Match(text) || bytes.Contains(text, []byte("//go:build ignore"))
		})
		if len(files) > 0 {
			break
		}
	}
	return files
}

// httpServeSymbol is in the function table of every Go program that can start an HTTP server, even a stripped one.
const httpServeSymbol = "net/http.(*Server).Serve"

// The go command puts these markers around the build information. Package debug/buildinfo cannot read WebAssembly.
const (
	buildInfoStart = "\x30\x77\xaf\x0c\x92\x74\x08\x02\x41\xe1\xc1\x07\xe6\xd6\x18\xe6"
	buildInfoEnd   = "\xf9\x32\x43\x31\x86\x18\x20\x72\x00\x82\x42\x10\x41\x16\xd8\xf2"
)

// DetectMissingAdapter reports whether a module is a Go server or Lambda function that was built without the adapter, and so can
// never receive a request. It returns the package and the flags with which the module was built.
func DetectMissingAdapter(wasm []byte) (config Config, ok bool) {
	contains := func(text string) bool { return bytes.Contains(wasm, []byte(text)) }
	if slices.ContainsFunc([]string{"handle_request", "wasi:http/", "net/http/cgi.", "GATEWAY_INTERFACE", "QUERY_STRING", "PATH_INFO"}, contains) ||
		(!contains(httpServeSymbol) && !contains(lambdaImportPath+".")) {
		return config, false
	}
	_, text, _ := bytes.Cut(wasm, []byte(buildInfoStart))
	text, _, found := bytes.Cut(text, []byte(buildInfoEnd))
	info, err := debug.ParseBuildInfo(string(text))
	if !found || err != nil {
		return config, false
	}
	config.Package = info.Path
	if info.Path == "command-line-arguments" {
		config.Package = "."
	}
	for _, s := range info.Settings {
		if s.Key == "-tags" || (s.Key == "-ldflags" && safeLinkerFlagsPattern.MatchString(s.Value)) {
			config.Flags = append(config.Flags, s.Key+"="+s.Value)
		}
	}
	return config, true
}

// safeLinkerFlagsPattern excludes flags such as -o and -extld, with which a module could write files or run programs.
var safeLinkerFlagsPattern = regexp.MustCompile(`^(\s*(-s|-w|-X\s+('[^']*'|"[^"]*")|-X[\s=][^\s'"]+)(\s+|$))*$`)
