package source

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// suppliedNamespace has a generated module for each entry of Platform.Supplied. A statement in the entry module would
// run too late, because the program's top-level code may already use the binding.
const suppliedNamespace = "perigee:supplied"

const suppliedModule = `import binding from %s;
import { supply } from 'perigee:js/platform/supplied.ts';
supply(%s, binding);
`

// importSupplied returns the statements that load the project's own bindings.
func (p *Platform) importSupplied() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(p.Supplied)) {
		fmt.Fprintf(&b, "import %s;\n", quoteJS(suppliedNamespace+"/"+name))
	}
	return b.String()
}

func (p *Platform) setupSupplied(b esbuild.PluginBuild, dir string) {
	b.OnResolve(esbuild.OnResolveOptions{Filter: "^" + suppliedNamespace + "/"}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		return esbuild.OnResolveResult{Path: strings.TrimPrefix(a.Path, suppliedNamespace+"/"), Namespace: suppliedNamespace}, nil
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: suppliedNamespace}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		text := fmt.Sprintf(suppliedModule, quoteJS("./"+p.Supplied[a.Path]), quoteJS(a.Path))
		return esbuild.OnLoadResult{Contents: &text, ResolveDir: dir}, nil
	})
}
