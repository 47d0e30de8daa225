package source

import (
	"encoding/json"
	"path/filepath"
	"regexp"
	"slices"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const addListenerCall = `addEventListener\s*\(\s*["'\x60](fetch|scheduled|queue|email)\b`

var (
	listenerPattern         = regexp.MustCompile(addListenerCall)
	topLevelListenerPattern = regexp.MustCompile(`(?m)^(\w+\.)?` + addListenerCall)
	serverStartPattern      = regexp.MustCompile(`\.listen\(|\bserve\(`)
)

// isServiceWorker reports whether a program is in the service worker format, where variables and bindings are globals.
//
// As in Wrangler, that is the format of an entry point without a default export. Without a Wrangler configuration, such a
// file may also start a server or export a Lambda handler, so the program must add a listener too. Frameworks such as
// Hono contain that call in every program. It therefore counts only if the program has no other way to get requests.
func (p *resolver) isServiceWorker(entry string, inputs []string) bool {
	if p.platform.Functions != nil {
		return false
	}
	exports := exportedNames(entry)
	if hasDefault := slices.Contains(exports, "default"); hasDefault || p.platform.HasWranglerConfig {
		return !hasDefault
	}
	// Included files are data, such as a service worker for browsers.
	inputs = slices.DeleteFunc(slices.Clone(inputs), func(file string) bool { return file != entry && slices.Contains(p.includedFiles, file) })
	own := slices.DeleteFunc(slices.Clone(inputs), inNodeModules)
	return anyFileMatches(own, topLevelListenerPattern) ||
		(len(exports) == 0 && !anyFileMatches(own, serverStartPattern) && anyFileMatches(inputs, listenerPattern))
}

// exportedNames lists the exports of an ES module that has been bundled without errors.
func exportedNames(file string) (names []string) {
	r := esbuild.Build(esbuild.BuildOptions{
		EntryPoints:   []string{file},
		AbsWorkingDir: filepath.Dir(file),
		Metafile:      true,
		LogLevel:      esbuild.LogLevelSilent,
		TsconfigRaw:   `{"compilerOptions": {"experimentalDecorators": true}}`,
	})
	var meta struct {
		Outputs map[string]struct{ Exports []string }
	}
	_ = json.Unmarshal([]byte(r.Metafile), &meta) // a script without an extension has no metafile and no exports
	for _, output := range meta.Outputs {
		names = append(names, output.Exports...)
	}
	return names
}

func anyFileMatches(files []string, pattern *regexp.Regexp) bool {
	return slices.ContainsFunc(files, func(file string) bool {
		text, _ := strict.ReadSource(file) // the bundler has just read the file
		return pattern.Match(text)
	})
}
