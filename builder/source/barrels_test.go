package source

import (
	"path"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

func TestLazyModuleIsEvaluatedForThoseWhoImportItThroughExportStar(t *testing.T) {
	for later, isLazy := range map[string]bool{"": false, "globalThis.later = () => import('lib/ports.js')": true} {
		p, err := Bundle(write(t, map[string]string{
			"app.js":                        "import { ports } from 'lib'; export default () => new Response(ports.size);\n" + later,
			"node_modules/lib/package.json": `{"sideEffects": false}`,
			"node_modules/lib/index.js":     "export * from './middle.js'",
			"node_modules/lib/middle.js":    "export * from './ports.js'",
			"node_modules/lib/ports.js":     "export const ports = new Set(['Kiel'])",
		}), "app.js", Options{V8: &Compatibility{}})
		if err != nil {
			t.Fatal(err)
		}

		for _, name := range []string{scriptName, path.Join(engine.V8Dir, scriptName)} {
			script := string(p.Files[name])
			if got := strings.Contains(script, "\ninit_lib();") && strings.Contains(script, " init_middle();"); got != isLazy {
				t.Errorf("%s with %q: the program initializes the package: %v, want %v", name, later, got, isLazy)
			}
		}
	}
}
