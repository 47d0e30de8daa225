package source

import (
	"fmt"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// argumentsNamespace has the generated module that sets process.argv. It has to be a module, because imports run before
// the statements of the entry module.
const argumentsNamespace = "perigee-arguments"

const argumentsModule = `import process from 'node:process';
process.argv = [process.argv[0], process.argv[1] ?? %s, ...%s];
`

// importPreloads returns the statements that set the arguments of the program in a file, and load its preloads.
func (p *Platform) importPreloads(file string) string {
	var b strings.Builder
	if len(p.Args) > 0 {
		fmt.Fprintf(&b, "import %s;\n", quoteJS(argumentsNamespace+":/"+file))
	}
	for _, module := range p.Preloads {
		fmt.Fprintf(&b, "import %s;\n", quoteJS(module))
	}
	return b.String()
}

func (p *Platform) setupArguments(b esbuild.PluginBuild, dir string) {
	b.OnResolve(esbuild.OnResolveOptions{Filter: "^" + argumentsNamespace + ":"}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		return esbuild.OnResolveResult{Path: strings.TrimPrefix(a.Path, argumentsNamespace+":"), Namespace: argumentsNamespace}, nil
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: argumentsNamespace}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		text := fmt.Sprintf(argumentsModule, quoteJS(a.Path), quoteJS(p.Args))
		return esbuild.OnLoadResult{Contents: &text, ResolveDir: dir}, nil
	})
}
