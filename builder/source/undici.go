package source

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// The package undici parses HTTP with a WebAssembly module that it compiles at run time, which neither engine allows. The
// bundler keeps the package, and gives it the transport in js/packages/undici.ts. The changes move no lines.

// undiciFiles matches the files that change. The package may be installed under another name, such as undici-v6.
var undiciFiles = regexp.MustCompile(`node_modules/[^/]*undici[^/]*/lib/(.*/)?(client|client-h1|connect|diagnostics|headers|fetch/index|webidl|webidl/index)\.js$`)

var undiciEdits = strings.NewReplacer(
	"let llhttpPromise = lazyllhttp()", "let llhttpPromise = Promise.resolve()",
	// The test only selects a faster way to read an object.
	"!util.types.isProxy(V)", "true",
	"!types.isProxy(O)", "false",
	// Only Node.js can observe a web stream. The callback reports timings, and failing a stream that has ended does nothing.
	"finished(internalResponse.body.stream, ", "void (",
	"performance.markResourceTiming", "(() => {})",
	"if (isReadable(stream))", "if (stream)",
	// workerd enables every debug log, and these would print each URL.
	"util.debuglog(", "(() => () => {})(",
)

const undiciTransport = "require('perigee:js/packages/undici.ts')"

const undiciClientPatch = `
;%s.useFetch(Client.prototype, {
  Request, symbols: require('%[2]s/core/symbols'), errors: require('%[2]s/core/errors'), extractBody: (form) => require('%s/fetch/body').extractBody(form),
});`

// adaptUndici returns the text of a module, changed if it is a part of undici's transport.
func adaptUndici(file, text string) string {
	file = filepath.ToSlash(file)
	if !undiciFiles.MatchString(file) {
		return text
	}

	text = undiciEdits.Replace(text)
	switch {
	case strings.HasSuffix(file, "/lib/core/connect.js"):
		return text + "\n;module.exports = " + undiciTransport + ".withDryRun(module.exports);"
	case !strings.Contains(text, "class Client extends DispatcherBase"):
		return text
	case strings.HasSuffix(file, "/lib/client.js"): // version 5
		return text + fmt.Sprintf(undiciClientPatch, undiciTransport, ".", ".")
	}
	return text + fmt.Sprintf(undiciClientPatch, undiciTransport, "..", "../web")
}

// setupUndiciForV8 applies adaptUndici in a build that adapts no other package.
func setupUndiciForV8(b esbuild.PluginBuild) {
	b.OnLoad(esbuild.OnLoadOptions{Filter: `undici.*\.js$`, Namespace: "file"}, func(a esbuild.OnLoadArgs) (r esbuild.OnLoadResult, err error) {
		if !undiciFiles.MatchString(filepath.ToSlash(a.Path)) {
			return r, nil
		}
		content, err := os.ReadFile(a.Path)
		return esbuild.OnLoadResult{Contents: new(adaptUndici(a.Path, string(content)))}, err
	})
}
