package project

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// framework says how to recognize a kind of project, and what its build writes.
type framework struct {
	name string

	// A project has to meet each of these conditions that is set.
	packages string // it depends on one of these
	file     string // a file matches this pattern
	setting  string // that file's text matches this regular expression

	outputs []output // in order of preference; none = no build of this project can run without a container
	adapter string   // the command that sets up a usable output; MANAGER stands for the package manager

	// isBundler marks a tool that builds only a front end, so that the project may have a server of its own.
	isBundler bool

	// ownsServerCode marks a tool that builds files such as server.ts into its output, so that they are no entry points.
	ownsServerCode bool

	// yieldsToVercelBuilds marks a tool whose output is not deployed if vercel.json lists the parts of the project under builds.
	yieldsToVercelBuilds bool
}

// output is a documented layout of a build.
type output struct {
	server string // a pattern; "" = a static site
	files  string // the directory with the clients' files; for a site, a pattern

	listens        bool              // the server is for Node.js and reads the files itself; otherwise it has a fetch handler
	prerendered    string            // a second directory that such a server reads
	env            map[string]string // what such a server needs behind a gateway
	handlerPackage string            // see source.Platform.HandlerPackage
	nitroPresets   string            // the presets that write this layout

	isSinglePage bool   // index.html answers unknown paths, even if the site has other pages
	hasAllPages  bool   // it never does
	fallback     string // the page for unknown paths, if the build has written it
}

var (
	nitroOutputs = []output{
		{server: nitroServer, files: nitroPublicDir, nitroPresets: nitroNodePreset, listens: true},
		{server: nitroServer, files: nitroPublicDir, nitroPresets: "standard cloudflare-module"},
		{files: nitroPublicDir, fallback: "200.html"},
	}

	// commonOutputs are those of the tools that have no line of their own.
	commonOutputs = slices.Concat(nitroOutputs, []output{
		{files: "dist"}, {files: "build"}, {files: "out"}, {files: "_site"}, {files: "{,docs/}.vitepress/dist"}, {files: publicDir},
	})
)

const svelteKitAdapter = "npx sv add sveltekit-adapter=adapter:node --install MANAGER --no-git-check"

// frameworks is searched from the top. A build's output can match several lines, as dist/ does, so the project's
// packages select the line, and the files on disk select among its outputs.
var frameworks = []framework{
	{name: "Next.js", packages: "next", file: "next.config.*", setting: `(?m)^[^/\n]*\boutput["']?:\s*["']export`,
		outputs: []output{{files: "out", hasAllPages: true}}},
	{name: "Next.js", packages: "next"},

	{name: "Nuxt", packages: "nuxt", outputs: nitroOutputs},

	{name: "Astro", packages: "astro", adapter: "npx astro add node --yes", outputs: []output{
		{server: "dist/server/entry.mjs", files: "dist/client", listens: true},
		{files: "dist", hasAllPages: true},
		{files: "dist/client", hasAllPages: true},
	}},

	{name: "SvelteKit", packages: "@sveltejs/adapter-node @sveltejs/adapter-static", adapter: svelteKitAdapter, outputs: []output{
		{
			server:      "build/index.js",
			files:       "build/client",
			prerendered: "build/prerendered",
			listens:     true,
			env:         map[string]string{"PROTOCOL_HEADER": "x-forwarded-proto"}, // its check of a form's origin needs the scheme
		},
		{files: "build", fallback: "200.html"},
	}},
	{name: "SvelteKit", packages: "@sveltejs/kit", adapter: svelteKitAdapter},

	{name: "React Router", packages: "@react-router/dev", yieldsToVercelBuilds: true, outputs: []output{
		{server: "build/server/index.js", files: "build/client", handlerPackage: "react-router"},
		{server: "build/server/*/index.js", files: "build/client", handlerPackage: "react-router"}, // with Vercel's preset
		{files: "build/client", isSinglePage: true, fallback: "__spa-fallback.html"},
	}},

	{name: "TanStack Start", packages: "@tanstack/react-start @tanstack/solid-start", yieldsToVercelBuilds: true,
		outputs: append([]output{{server: "dist/server/server.js", files: "dist/client"}}, nitroOutputs...)},

	{name: "Nitro", file: "{nitro.config.*," + nitroServer + "}", ownsServerCode: true, outputs: nitroOutputs},
	{name: "Nitro", file: "package.json", setting: `"build"\s*:\s*"nitro`, ownsServerCode: true, outputs: nitroOutputs},

	{name: "Angular", packages: "@angular/cli", yieldsToVercelBuilds: true,
		outputs: append([]output{{files: "dist/*/browser", isSinglePage: true}}, commonOutputs...)},

	{name: "Vite", packages: "vite", file: "index.html", isBundler: true,
		outputs: append([]output{{files: "dist", isSinglePage: true}}, commonOutputs...)},
	{name: "Create React App", packages: "react-scripts", isBundler: true, outputs: []output{{files: "build", isSinglePage: true}}},

	{isBundler: true, outputs: commonOutputs},
}

// findFramework returns the project's line of the table, or nil. The last line, which has no name, is for any project
// with a build script.
func (p *Project) findFramework(pkg packageFile) *framework {
	for i, f := range frameworks {
		switch {
		case f.packages != "" && !slices.ContainsFunc(strings.Fields(f.packages), pkg.dependsOn):
		case f.file != "" && !p.hasSetting(f.file, f.setting):
		case f.name == "" && !p.hasPackageBuild(pkg):
		default:
			return &frameworks[i]
		}
	}
	return nil
}

// hasPackageBuild also counts a script with another name, if the manifest runs it and the project has no entry point.
func (p *Project) hasPackageBuild(pkg packageFile) bool {
	other := pkg.otherBuildScript()
	runsOther := other != "" && strings.Contains(p.Manifest.Build, other)
	return pkg.script("build") != "" || (runsOther && p.findEntry(pkg) == "")
}

func (p *Project) hasSetting(pattern, setting string) bool {
	return slices.ContainsFunc(p.glob(pattern), func(file string) bool {
		return setting == "" || regexp.MustCompile(setting).Match(p.readOptional(file))
	})
}

// glob returns the project's paths that match a pattern.
func (p *Project) glob(pattern string) []string {
	paths, _ := doublestar.Glob(os.DirFS(p.realDir), pattern, doublestar.WithNoFollow()) // an invalid pattern matches nothing
	return paths
}

// readOptional returns the text of a file, or nil.
func (p *Project) readOptional(file string) []byte {
	p.examined = append(p.examined, file)
	text, _ := strict.ReadSource(filepath.Join(p.Dir, file)) // an unreadable file is no evidence
	return text
}
