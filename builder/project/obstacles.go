package project

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/builder/source"
)

// This file refuses the builds that would not work as a whole. Each refusal has the command or the lines that fix it.

const (
	// adapterOutputs are the servers that adapters write for other platforms.
	adapterOutputs = "{.vercel/output/functions,.netlify/{v1/functions,v1/edge-functions,functions-internal,edge-functions},.amplify-hosting/compute}/*"

	// serverOutputs are the usual places of any server in a build.
	serverOutputs = "{" + adapterOutputs + ",{dist,dist/*,build,out,.output}/{server,ssr}/*.{js,mjs,cjs},{dist,build,out}/{server.js,server.mjs,_worker.js,*.php},server/entry.*.js}"

	// serverSources are signs of a back end that the build does not contain.
	serverSources = "{{server,src/server,backend,api,functions}/{package.json,requirements.txt,pyproject.toml,go.mod,{index,server,app,main}.{js,mjs,ts,py}},composer.json,config.ru,index.php}"
)

// refuse records why the project cannot be packed. Callers record the most serious obstacle first.
func (p *Project) refuse(format string, args ...any) {
	p.obstacles = append(p.obstacles, fmt.Errorf(format, args...))

	// An empty program lets the project load, so that its build can run.
	if !p.isDetected() {
		p.platform.Functions, p.staticDir = []string{}, cmp.Or(p.staticDir, "dist")
	}
}

// refuseWithoutOutput handles a project that has none of its framework's outputs.
func (p *Project) refuseWithoutOutput(pkg packageFile, f *framework, since time.Time) {
	server := cmp.Or(p.findListeningOutput(), p.findWritten(serverOutputs, since))
	switch {
	case f.outputs == nil && f.adapter != "":
		p.refuse("%s needs its Node.js adapter: %s", f.name, p.serverAdvice(pkg, f))
	case f.outputs == nil:
		p.refuse("%s needs its own Node.js server: %s", f.name, p.serverAdvice(pkg, f))
	case exists(p.Dir, nitroServer) && p.nitroPreset() != nitroNodePreset:
		p.refuse("%s was built with Nitro's preset %s: %s", nitroServer, p.nitroPreset(), p.nitroAdvice())
	case server != "":
		p.refuse("the build has a server (%s) in a layout that Perigee cannot run: %s", server, p.serverAdvice(pkg, f))
	case p.options.BuildStarted.IsZero():
		p.refuse("found no output of %s: %s", cmp.Or(f.name, "the build script"), buildFirstAdvice)
	default:
		p.refuse("the build has written no server or site that Perigee knows: %s", p.unknownOutputAdvice(pkg, f))
	}

	p.checkNetlifyFunctions()
	if err := source.CheckInstalled(p.realDir); err != nil && f.outputs == nil {
		p.refuse("%w", err)
	}
}

// findWritten returns a path that matches a pattern and has changed since a time, or "".
func (p *Project) findWritten(pattern string, since time.Time) string {
	for _, name := range p.glob(pattern) {
		if p.lastWritten(name).After(since) {
			return name
		}
	}
	return ""
}

var importsHTTPPattern = regexp.MustCompile(`(require\w*\(|from\s*)["']((node:)?http|` + strings.Join(serverPackages, "|") + `)["']`)

// findListeningOutput returns a built Node.js server that the table does not know, or "".
func (p *Project) findListeningOutput() string {
	if files := p.glob("{dist,dist/*,build}/server/{index,server}.{mjs,js}"); len(files) > 0 {
		return files[0]
	}

	for _, file := range p.glob("{dist,build,out}/{server,index,main,app}.{js,mjs,cjs}") {
		if p.isListeningFile(file) {
			return file
		}
	}
	return ""
}

func (p *Project) checkNetlifyFunctions() {
	if p.hasNetlifyFunctions() {
		p.refuse("%s", netlifyAdvice)
	}
}

func (p *Project) checkServerOutput(f *framework, o output, since time.Time) {
	if other := p.findWritten(adapterOutputs, since); other != "" && f.adapter != "" {
		p.refuse("the build is for another platform (%s): %s", topDir(other), p.adapterAdvice(f))
	}
	if o.listens && p.Manifest.RunsOnV8() {
		p.refuse(`%s is a Node.js server, which V8 cannot run: remove runtime = "v8"; then, for native speed, %s`, o.server, p.describeContainer(p.containerLines))
	}

	m := p.Manifest
	publishesOtherFiles := m.Files != "" && path.Clean(m.Files) != o.files
	if publishesOtherFiles && !f.ownsServerCode {
		p.refuse("the server %s needs the files in %s, but perigee.toml publishes %s: remove the key files", o.server, o.files, m.Files)
	}

	if o.nitroPresets == "" { // Nitro builds api/ into its server
		p.checkNetlifyFunctions()
		if p.hasVercelFunctions() && p.hasVercelMarker() {
			p.refuse("the functions under api/ cannot run beside the server of %s: move them into its routes, or list api in .vercelignore", f.name)
		}
	}
	if exists(p.Dir, "vercel.json") {
		p.warn("vercel.json does not apply to the server %s: use the framework's own rules for routes", o.server)
	}
}

// checkSiteOutput refuses pages that are only one part of an app.
func (p *Project) checkSiteOutput(pkg packageFile, f *framework, o output, since time.Time) {
	server := cmp.Or(p.findListeningOutput(), p.findWritten(serverOutputs, since))
	if sources := p.glob(serverSources); f.isBundler && len(sources) > 0 {
		server = cmp.Or(server, sources[0])
	}
	if f.isBundler {
		server = cmp.Or(server, pkg.productionCommand(), pkg.serverPackage())
	}
	if server != "" {
		p.refuse("the pages in %s would go live without the project's server (%s): %s\nif the pages need no server, set files = %[1]q in perigee.toml instead",
			o.files, server, p.serverAdvice(pkg, f))
	}

	p.checkNetlifyFunctions()

	isServedAtRoot := len(p.Manifest.Routes) == 0 && !p.isVercelProject()
	if base := p.findBasePath(o.files); base != "" && isServedAtRoot {
		p.refuse("the site is built for the path %s, so its scripts and styles would not load: build it for /, or %s", base,
			manifestAdvice(fmt.Sprintf("route = [{ path = %q, strip_prefix = true }]", base)))
	}
}

var prefixedAssetPattern = regexp.MustCompile(`\b(?:src|href)=["']?(/\w[\w./~-]+\.(?:js|css))\b`)

// findBasePath returns the prefix under which a site's first page expects its files, or "".
func (p *Project) findBasePath(dir string) string {
	for _, m := range prefixedAssetPattern.FindAllStringSubmatch(string(p.readOptional(path.Join(dir, "index.html"))), -1) {
		url := m[1]
		if exists(p.Dir, dir, url) {
			continue
		}
		for i, c := range url {
			if c == '/' && exists(p.Dir, dir, url[i:]) {
				return url[:i]
			}
		}
	}
	return ""
}

var sendsFilesPattern = regexp.MustCompile(`(?i)static|sirv|sendFile|readFile|createReadStream|vite_express`)

// checkPagesAreServed refuses a server that leaves the project's front end to a development server.
func (p *Project) checkPagesAreServed(program *source.Program) error {
	if p.builtPages == "" || anyMatches(sendsFilesPattern, program.OwnCode) {
		return nil
	}
	return fmt.Errorf("the server %s does not send the pages in %s: to deploy both, %s", p.entryFile, p.builtPages, p.pagesAndServerAdvice(p.builtPages, p.entryFile))
}

func (p *Project) pagesAndServerAdvice(dir, server string) string {
	return manifestAdvice(p.buildLine(), fmt.Sprintf("source = %q", server), fmt.Sprintf("files = %q", dir),
		`assets.not_found_handling = "single-page-application"`)
}

// serverAdvice returns the step after which the project's server runs.
func (p *Project) serverAdvice(pkg packageFile, f *framework) string {
	if f.adapter != "" {
		return p.adapterAdvice(f)
	}
	if len(p.glob("{.output,.vercel/output,.netlify,.netlify/*,dist}/nitro.json")) > 0 {
		return p.nitroAdvice()
	}

	server := p.findListeningOutput()
	if container := p.containerAdvice(pkg, output{server: server, listens: server != ""}); container != "" {
		return container
	}

	switch sources := p.glob(serverSources); {
	case len(sources) == 0 || !f.isBundler:
		return "add the framework's Node.js adapter if it has one, and a start script to package.json that runs the server for production: " +
			"without one, Perigee knows no way to run it"
	case source.IsJavaScript(sources[0]) && f.name != "":
		return "to deploy both, " + p.pagesAndServerAdvice(f.outputs[0].files, sources[0])
	}
	return "deploy the back end as its own function, set files in perigee.toml for the pages, and give both paths of one host with [[route]]"
}

// unknownOutputAdvice offers a site if the project has pages in some other place, and starts no server.
func (p *Project) unknownOutputAdvice(pkg packageFile, f *framework) string {
	started := p.options.BuildStarted.Add(-timestampSlack)
	page := cmp.Or(p.findWritten("*/index.html", started), p.findWritten("*/*/index.html", started), p.findWritten("*/*/dist/index.html", started))
	if f.name == "" { // the build may only add a style sheet to finished pages
		page = cmp.Or(page, p.findWritten("{,public/}index.html", time.Time{}))
	}

	if page == "" || pkg.productionCommand() != "" {
		return p.serverAdvice(pkg, f)
	}

	dir := path.Dir(page)
	if parent := path.Dir(dir); parent != "." && len(p.glob(parent+"/*/index.html")) > 1 { // such as one directory for each language
		dir = parent
	}
	return "if it is a static site, " + manifestAdvice(p.buildLine(), fmt.Sprintf("files = %q", dir))
}

func (p *Project) adapterAdvice(f *framework) string {
	return "run this command, and deploy again:\n\n    " + strings.ReplaceAll(f.adapter, "MANAGER", source.PackageManagerOf(p.realDir).Name) + "\n"
}

func (p *Project) nitroAdvice() string {
	if strings.Contains(p.Manifest.Build, "NITRO_PRESET="+nitroNodePreset) && !p.options.BuildStarted.IsZero() {
		return "the project overrides NITRO_PRESET, so remove the preset from its configuration and from its build script"
	}

	command := "NITRO_PRESET=" + nitroNodePreset + " " + source.PackageManagerOf(p.realDir).Run("build")
	if p.isWritten("build") {
		return fmt.Sprintf("remove any preset from its configuration, and change build in perigee.toml to %q", command)
	}
	return "remove any preset from its configuration, and " + manifestAdvice(fmt.Sprintf("build = %q", command))
}

// missingOutputAdvice is the next step if a path that a build may write does not exist.
func (p *Project) missingOutputAdvice() string {
	if p.options.BuildStarted.IsZero() {
		return buildFirstAdvice
	}
	return "check where the build writes its output, because it has run without creating this path"
}

// developmentCommandPattern matches the scripts of tools that serve a project's sources on the author's machine.
var developmentCommandPattern = regexp.MustCompile(`\s(dev|develop|serve|preview|watch|--serve|--watch|--dev)(\s+-.*|\s+docs)?$|^(docusaurus|expo) start`)

// productionScript returns the name of the script that starts the project's server, or "".
func (f packageFile) productionScript() string {
	for _, name := range []string{"start:prod", "start"} {
		command := f.script(name)
		isForDevelopment := command == f.script("dev") || previewCommandPattern.MatchString(command) || developmentCommandPattern.MatchString(command)
		if command != "" && !isForDevelopment {
			return name
		}
	}
	return ""
}

func (f packageFile) productionCommand() string {
	return cmp.Or(f.platformCommand, f.script(f.productionScript()))
}

// buildLine returns the manifest's line for the build, or "" if the manifest has one.
func (p *Project) buildLine() string {
	if p.isWritten("build") {
		return ""
	}
	return fmt.Sprintf("build = %q", cmp.Or(p.Manifest.Build, source.PackageManagerOf(p.realDir).Run("build")))
}

// manifestAdvice skips empty lines. The lines have no table header, which would capture the keys of an existing file.
func manifestAdvice(lines ...string) string {
	lines = slices.DeleteFunc(lines, func(line string) bool { return line == "" })
	return "put these lines at the top of perigee.toml:\n\n    " + strings.Join(lines, "\n    ") + "\n"
}
