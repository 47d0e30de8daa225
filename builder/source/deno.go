package source

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// denoAPINames are replaced in every program. The Deno global itself only exists in Deno projects, because packages
// use it to choose their implementation.
var denoAPINames = strings.Fields("serve env cron openKv upgradeWebSocket errors readFile readFileSync readTextFile readTextFileSync")

// denoResolver resolves import maps and npm:, jsr: and URL imports to files that Deno or npm installed in the project.
type denoResolver struct {
	searchDirs        []string          // from the program's directory up to the project's root
	isDenoProject     bool              // there is a deno.json, or this is a Supabase function
	imports           map[string]string // the import map; targets that are files are absolute
	jsxSource         string
	lockedVersions    map[string]string // from deno.lock: the version of each npm: and jsr: requirement
	urlByVendoredFile sync.Map          // the URL of each vendored file that has been resolved
}

// denoConfig is deno.json or an import map.
type denoConfig struct {
	Name            string
	Exports         any
	Imports         map[string]string
	Scopes          map[string]any
	ImportMap       string
	CompilerOptions struct{ JSXImportSource string }
}

func newDenoResolver(dir, root string) (*denoResolver, error) {
	d := &denoResolver{imports: map[string]string{}, lockedVersions: map[string]string{}}
	for at := range Ancestors(dir) {
		if !Contains(root, at) {
			break
		}
		d.searchDirs = append(d.searchDirs, at)
		d.isDenoProject = d.isDenoProject || IsSupabaseFunctions(at)
		for _, name := range []string{"deno.json", "deno.jsonc", "import_map.json"} {
			if file := filepath.Join(at, name); isFile(file) {
				if err := d.readConfig(file, true); err != nil {
					return nil, err
				}
				d.isDenoProject = true
			}
		}
		var lock struct{ Specifiers map[string]string }
		if strict.ReadJSONC(filepath.Join(at, "deno.lock"), &lock) == nil { // without it, the installed version is used
			maps.Copy(d.lockedVersions, lock.Specifiers)
		}
	}
	if !d.isDenoProject {
		return d, nil
	}
	for _, pattern := range workspaceMemberPatterns(root) {
		members, _ := filepath.Glob(filepath.Join(root, pattern, "deno.json*")) // an invalid pattern matches nothing
		for _, file := range members {
			if err := d.readConfig(file, true); err != nil {
				return nil, err
			}
		}
	}
	return d, nil
}

// readConfig adds the mappings of a file. Earlier mappings take precedence.
func (d *denoResolver) readConfig(file string, followImportMap bool) error {
	config := denoConfig{Imports: map[string]string{}}
	if err := strict.ReadJSONC(file, &config); err != nil {
		return err
	}
	if len(config.Scopes) > 0 {
		return fmt.Errorf("%s: scopes are not supported: move the mappings to imports", file)
	}
	add := func(name, target string) {
		if strings.HasPrefix(target, ".") {
			target = filepath.Dir(file) + "/" + target
		}
		d.imports[name] = cmp.Or(d.imports[name], target)
	}
	for name, target := range config.Imports {
		add(name, target)
	}
	exports, ok := config.Exports.(map[string]any)
	if !ok {
		exports = map[string]any{".": config.Exports}
	}
	for subpath, target := range exports {
		if target, ok := target.(string); ok && config.Name != "" {
			add(config.Name+strings.TrimPrefix(subpath, "."), target)
		}
	}
	d.jsxSource = cmp.Or(d.jsxSource, config.CompilerOptions.JSXImportSource)
	if config.ImportMap != "" && followImportMap {
		return d.readConfig(filepath.Join(filepath.Dir(file), config.ImportMap), false)
	}
	return nil
}

// importMapApplied is plugin data that marks a specifier to which the import map has already been applied.
type importMapApplied struct{}

// legacyDenoServerPattern is the serve() of Deno's old standard library, which listens on a socket.
var legacyDenoServerPattern = regexp.MustCompile(`^https://deno\.land/std(@[^/]+)?/http/server\.ts$`)

func (d *denoResolver) setup(b esbuild.PluginBuild) {
	for _, member := range denoAPINames {
		b.InitialOptions.Define["Deno."+member] = "perigeeDeno." + member
	}
	b.InitialOptions.Define["EdgeRuntime.waitUntil"] = "perigeeDeno.waitUntil" // Supabase
	if d.isDenoProject {
		b.InitialOptions.Define["Deno"], b.InitialOptions.Define["globalThis.Deno"] = "perigeeDeno", "perigeeDeno"
		b.InitialOptions.JSXImportSource = d.jsxSource
	}
	b.OnResolve(esbuild.OnResolveOptions{Filter: `.*`, Namespace: "file"}, func(a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, err error) {
		if a.PluginData != nil {
			return r, nil
		}
		specifier := d.relativeToURL(a.Importer, a.Path)
		if !inNodeModules(a.Importer) {
			specifier = d.applyImportMap(specifier)
		}
		resolve := func(specifier, dir string) (esbuild.OnResolveResult, error) {
			found := b.Resolve(specifier, esbuild.ResolveOptions{
				Importer:   a.Importer,
				Namespace:  "file",
				ResolveDir: dir,
				Kind:       a.Kind,
				PluginData: importMapApplied{},
			})
			if len(found.Errors) > 0 {
				return r, errors.New(found.Errors[0].Text)
			}
			result := esbuild.OnResolveResult{Path: found.Path, Namespace: found.Namespace}
			if !found.SideEffects {
				result.SideEffects = esbuild.SideEffectsFalse
			}
			return result, nil
		}
		switch scheme, _, ok := strings.Cut(specifier, ":"); {
		case !ok || (scheme != "npm" && scheme != "jsr" && scheme != "https" && scheme != "http"):
			if specifier == a.Path {
				return r, nil
			}
			return resolve(specifier, a.ResolveDir)
		case strings.HasSuffix(specifier, ".d.ts"): // types only
			return esbuild.OnResolveResult{Path: "empty", Namespace: dataNamespace}, nil
		case legacyDenoServerPattern.MatchString(specifier):
			return esbuild.OnResolveResult{Path: "js/platform/deno.ts", Namespace: embeddedNamespace}, nil
		}
		if r.Path, err = d.findVendored(specifier); !errors.Is(err, fs.ErrNotExist) {
			return r, err
		}
		if pkg, ok := parseRequirement(specifier); ok {
			dir, err := d.findInstalled(pkg)
			if err != nil {
				return r, err
			}
			if dir != "" {
				return resolve(pkg.npmName()+pkg.subpath, dir)
			}
		}
		return r, fmt.Errorf("%s is not installed in the project: run `deno install --vendor --node-modules-dir=auto --entrypoint FILE` with your entry file", specifier)
	})
}

// applyImportMap replaces the longest matching prefix. As in deno.json, a package's name also maps its subpaths.
func (d *denoResolver) applyImportMap(specifier string) string {
	if target, ok := d.imports[specifier]; ok {
		return target
	}
	for i := strings.LastIndexByte(specifier, '/'); i >= 0; i = strings.LastIndexByte(specifier[:i], '/') {
		if target, ok := d.imports[specifier[:i+1]]; ok {
			return target + specifier[i+1:]
		}
		if target := d.imports[specifier[:i]]; strings.HasPrefix(target, "npm:") || strings.HasPrefix(target, "jsr:") {
			return target + specifier[i:]
		}
	}
	return specifier
}
