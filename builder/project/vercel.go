package project

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// vercelFile holds the keys of vercel.json that are applied here. js/platform/vercel.ts applies vercelRoutingKeys.
type vercelFile struct {
	file string

	Name, BuildCommand, OutputDirectory string
	Env                                 map[string]string
	Builds                              []struct{ Src, Use string }
	Crons                               []struct{ Path, Schedule string }
}

var vercelRoutingKeys = strings.Fields("rewrites redirects headers routes cleanUrls trailingSlash")

// serverPackages are the common server frameworks. Vercel runs their apps without configuration.
var serverPackages = []string{"express", "hono", "fastify", "koa", "h3"}

var vercelKeys = strict.Table{
	"name buildCommand outputDirectory env cleanUrls trailingSlash":                             strict.Accepted,
	"$schema version framework installCommand devCommand ignoreCommand git github public fluid": strict.Accepted,

	"builds":    strict.Table{"src use": strict.Accepted},
	"crons":     strict.Table{"path schedule": strict.Accepted},
	"rewrites":  vercelRuleKeys.With(strict.Table{"source destination": strict.Accepted}),
	"redirects": vercelRuleKeys.With(strict.Table{"source destination permanent statusCode": strict.Accepted}),
	"headers":   vercelRuleKeys.With(strict.Table{"source": strict.Accepted, "headers": strict.Table{"key value": strict.Accepted}}),
	"routes": vercelRuleKeys.With(strict.Table{
		"src dest methods status headers continue": strict.Accepted,
		"handle": unless(strict.Rejected(`is supported only with the value "filesystem"`), "filesystem"),
		"*":      strict.Rejected("is not supported: move its logic into middleware"),
	}),

	"services experimentalServices": strict.Accepted, // see checkVercelServices

	"functions": strict.Table{"*": strict.Table{"maxDuration memory": strict.Accepted, "*": strict.Ignored("all functions run as one, which perigee.toml configures")}},

	"regions functionFailoverRegions": strict.Ignored("set placement in perigee.toml"),
}

// vercelRuleKeys are common to all routing rules.
var vercelRuleKeys = strict.Table{
	"has missing": strict.Table{"type key value": strict.Accepted},
	"mitigate":    strict.Rejected("is not supported, and the requests that it blocks would be served: block them in middleware and remove the key"),
}

// vercelPrivateFiles are not published if the project's own directory holds the static files.
const vercelPrivateFiles = "/api\n/middleware.*\nnode_modules\n/.*\n!/.well-known\n/package.json\n/*lock.*\n/*.lock\n/vercel.json\n/README.md\n"

// detectVercel configures a project with vercel.json, or with an api directory and no other entry point.
func (p *Project) detectVercel() error {
	file := filepath.Join(p.Dir, "vercel.json")
	if exists(p.Dir, "vercel.ts") {
		return errors.New("vercel.ts is not supported: write its configuration as vercel.json")
	}
	c, keys, err := p.readVercelFile()
	if err != nil || (!exists(file) && (!isDir(p.Dir, "api") || p.hasAzureAPI())) {
		return err
	}
	if !exists(file) && !exists(p.Dir, ".vercel") && !exists(p.Dir, "index.html") {
		if err := p.detectEntry(); err != nil || (p.entryFile != "" && !strings.HasPrefix(p.entryFile, "api/")) {
			return err
		}
		p.entryFile, p.Manifest.Include = "", slices.DeleteFunc(p.Manifest.Include, func(name string) bool { return name == "public" })
	}
	pkg, err := p.readPackage()
	if err != nil {
		return err
	}
	ignored, err := p.readVercelIgnore()
	if err != nil {
		return err
	}
	functions, err := p.vercelFunctions(c, ignored)
	if len(functions) == 0 && !exists(file) {
		return nil // an api directory is common in other languages too
	}
	if err != nil {
		return err
	}
	if err := cmp.Or(p.checkKeys(file, keys, vercelKeys), p.checkFunctionName(file+": name", c.Name)); err != nil {
		return err
	}
	p.checkVercelServices(file, keys)

	routing := vercelRouting(keys)
	if len(functions) == 0 && slices.ContainsFunc(serverPackages, pkg.dependsOn) {
		if err := p.detectEntry(); err != nil || p.entryFile == "" {
			return err
		}
		functions, routing["app"], p.entryFile = []string{p.entryFile}, p.entryFile, ""
	}
	handlers := slices.Clone(functions)

	// Beside an app's own entry point, a file of this name is more likely to be part of that app.
	if middleware := p.findScript("middleware.js"); middleware != "" && routing["app"] == nil && len(c.Builds) == 0 {
		functions, routing["middleware"] = append(functions, middleware), middleware
	}
	p.jsRuntimeConfig.Vercel = routing
	p.platform.Functions, p.platform.Modules = append([]string{}, functions...), []string{"vercel"}
	p.platform.Node = slices.ContainsFunc(functions, func(file string) bool { return file != routing["middleware"] && !p.isEdgeFunction(file) })
	p.findVercelStaticFiles(c, pkg, ignored)
	if err := p.checkVercelServer(c, pkg, handlers); err != nil {
		return err
	}

	isEmpty := len(functions) == 0 && p.staticDir == "" && !vercelRulesRespond(routing)
	if isEmpty && len(p.missingParts) == 0 {
		p.lacksPart("%s: the project has no function under api/ and no static files: set source in perigee.toml to its server, or %s", file, p.missingOutputAdvice())
	}

	m := p.Manifest
	m.Name, m.Build = cmp.Or(m.Name, toDNSLabel(c.Name)), cmp.Or(m.Build, c.BuildCommand)
	p.includeByDefault("views", "templates")

	// Vercel deploys from the repository, which lacks the author's local files. For a build's output, see localFileTest.
	if p.staticDir == "." && m.Files == "" && m.Build == "" && len(c.Builds) == 0 {
		p.staticUse = selection.Tracked
	}
	return p.applyVercelSettings(c)
}

func (p *Project) isVercelProject() bool {
	return exists(p.Dir, "vercel.json") || exists(p.Dir, "vercel.ts") || p.hasVercelFunctions()
}

func (p *Project) hasVercelFunctions() bool {
	ignored, _ := p.readVercelIgnore() // detectVercel reports both errors
	functions, _ := p.vercelFunctions(vercelFile{}, ignored)
	return len(functions) > 0
}

// followsVercelLayout reports whether detectVercel finds all parts of a project without a look at its build's output.
func (p *Project) followsVercelLayout(pkg packageFile, f *framework, c vercelFile) bool {
	if !f.isBundler {
		return len(c.Builds) > 0 && f.yieldsToVercelBuilds
	}

	namesFiles := f.name != "" || c.OutputDirectory != "" || len(c.Builds) > 0 || p.Manifest.Files != ""
	hasFinishedPages := len(p.glob("{,public/}index.html")) > 0 && p.findEntry(pkg) == ""
	return p.isVercelProject() && (namesFiles || hasFinishedPages || p.hasVercelFunctions())
}

// readVercelFile reads vercel.json, which is optional.
func (p *Project) readVercelFile() (c vercelFile, keys map[string]any, err error) {
	c.file, keys = filepath.Join(p.Dir, "vercel.json"), map[string]any{}
	if exists(c.file) {
		err = cmp.Or(strict.ReadJSONC(c.file, &keys), strict.ReadJSONC(c.file, &c))
	}
	return c, keys, err
}

func (p *Project) checkVercelServices(file string, keys map[string]any) {
	for _, key := range []string{"services", "experimentalServices"} {
		if names := (yamlValue{keys[key]}).keys(); len(names) > 0 {
			p.lacksPart("%s: %s is not supported: deploy the directory of each service (%s) as its own function, and give them paths of one host with [[route]] in perigee.toml",
				file, key, strings.Join(names, ", "))
		}
	}
}

// vercelRouting returns the keys that the program's router applies.
func vercelRouting(keys map[string]any) map[string]any {
	routing := map[string]any{}
	for _, key := range vercelRoutingKeys {
		if value, ok := keys[key]; ok {
			routing[key] = value
		}
	}
	return routing
}

// vercelRulesRespond reports whether a rule redirects or proxies requests, for which it needs neither code nor files.
func vercelRulesRespond(routing map[string]any) bool {
	rules := yamlValue{routing}
	responds := func(rule yamlValue) bool {
		return rule.get("status").value != nil || strings.Contains(vercelDestination(rule), "//")
	}
	return len(rules.get("redirects").list()) > 0 || slices.ContainsFunc(append(rules.get("rewrites").list(), rules.get("routes").list()...), responds)
}

func vercelDestination(rule yamlValue) string {
	return rule.get("destination").orElse(rule.get("dest")).text()
}

// applyVercelSettings adds the variables and schedules.
func (p *Project) applyVercelSettings(c vercelFile) error {
	for name, value := range c.Env {
		if strings.HasPrefix(value, "@") && !p.hasVariable(name) {
			return fmt.Errorf("%s: env.%s refers to a Vercel secret: add it to secrets in perigee.toml", c.file, name)
		}
		p.setPlatformVariable(name, value)
	}
	p.setVariable("VERCEL", "1")

	if p.Manifest.Declines(perigee.AdoptSchedules) {
		return nil
	}
	for _, cron := range c.Crons {
		t := perigee.Trigger{Cron: cron.Schedule}
		t.Path, _, _ = strings.Cut(cron.Path, "?")
		if err := checkCron(t); err != nil {
			return fmt.Errorf("%s: crons: %w", c.file, err)
		}
		p.addTrigger(t, trigger{Name: cron.Schedule, Input: cron.Path})
	}
	return nil
}

// checkVercelCrons refuses the schedules of a vercel.json that does not configure the function, as beside a framework's server.
func (p *Project) checkVercelCrons() {
	if p.isServerless() || p.Manifest.Declines(perigee.AdoptSchedules) {
		return
	}

	var missing []string
	c, _, _ := p.readVercelFile() // an invalid file has no schedules
	for _, cron := range c.Crons {
		path, _, _ := strings.Cut(cron.Path, "?")
		isApplied := slices.ContainsFunc(p.jsRuntimeConfig.Triggers, func(t trigger) bool { return t.Input == cron.Path })
		isDeclared := slices.ContainsFunc(p.Manifest.On, func(t perigee.Trigger) bool { return t.Cron != "" && t.Where() == path })
		if !isApplied && !isDeclared && !p.skipsTrigger(perigee.Trigger{Cron: cron.Schedule}) {
			missing = append(missing, fmt.Sprintf("{ cron = %q, path = %q }", cron.Schedule, path))
		}
	}
	if len(missing) > 0 {
		p.refuseDeploy("the crons of vercel.json would never run: set adopt.schedules = false to do without them, or %s\n"+
			"each handler then gets a POST request with the header Perigee-Trigger, and without a query or CRON_SECRET (see docs/write/triggers.md)",
			manifestAdvice("on = ["+strings.Join(missing, ", ")+"]"))
	}
}

const maxVercelFunctionBytes = 64 << 10

// nodeHandlerPattern matches a default export whose second parameter is a Node.js response.
var nodeHandlerPattern = regexp.MustCompile(`\bVercelResponse\b|(export\s+default|module\.exports\s*=)\s*(async\s*)?(function\s*\w*\s*)?\([^,()]+,\s*res(ponse)?\b`)

// detectVercelFunction configures an entry point that is a single Vercel function. Its second parameter is a response
// or a context, where other programs expect env.
func (p *Project) detectVercelFunction() {
	text, _ := strict.ReadSource(filepath.Join(p.Dir, p.entryFile)) // the bundler reports the error
	isEdge := edgeRuntimePattern.Match(text)
	isBundle := len(text) > maxVercelFunctionBytes // in a bundled file, the patterns could match a dependency
	if !isBundle && (isEdge || nodeHandlerPattern.Match(text)) {
		file := filepath.ToSlash(filepath.Clean(p.entryFile))
		p.jsRuntimeConfig.Vercel = map[string]any{"app": file}
		p.platform = source.Platform{Functions: []string{file}, Modules: []string{"vercel"}, Node: !isEdge}
	}
}

var edgeRuntimePattern = regexp.MustCompile(`export\s+const\s+(config\b[^}]*\bruntime\s*:|runtime\s*=)\s*['"](experimental-)?edge`)

func (p *Project) isEdgeFunction(file string) bool {
	text, _ := strict.ReadSource(filepath.Join(p.Dir, file)) // the bundler reports the error
	return edgeRuntimePattern.Match(text)
}

// vercelFunctions lists the files that Vercel deploys as functions. The list is also returned with an error.
func (p *Project) vercelFunctions(c vercelFile, ignored vercelIgnore) (functions []string, err error) {
	patterns := []string{"api/**"}
	if len(c.Builds) > 0 {
		patterns = nil
	}
	for _, build := range c.Builds {
		if strings.HasPrefix(build.Use, "@vercel/node") || build.Use == "@now/node" {
			patterns = append(patterns, path.Clean("./"+build.Src))
		} else if build.Use != "@vercel/static" {
			return nil, fmt.Errorf("vercel.json: the builder %s is not supported: use @vercel/node or @vercel/static", build.Use)
		}
	}
	var errs []error
	for _, pattern := range patterns {
		err := doublestar.GlobWalk(os.DirFS(p.Dir), pattern, func(file string, _ fs.DirEntry) error {
			if hidden := isHiddenFromVercel(file) || ignored.excludes(file, false); !hidden && source.IsJavaScript(file) {
				functions = append(functions, file)
			} else if !hidden && slices.Contains([]string{".py", ".go", ".rb"}, path.Ext(file)) {
				errs = append(errs, fmt.Errorf("%s: the functions of a Vercel project must all be JavaScript, or all be Python with a handler class or an app: deploy this file separately, or list it in .vercelignore if it is not a function", file))
			}
			return nil
		}, doublestar.WithFilesOnly(), doublestar.WithNoFollow())
		errs = append(errs, err)
	}
	slices.Sort(functions)
	return slices.Compact(functions), errors.Join(errs...)
}

// isHiddenFromVercel reports whether a file is never a function.
func isHiddenFromVercel(file string) bool {
	parts := []string{"/_", "/.", "/node_modules/", ".d.ts", ".test.", ".spec."}
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains("/"+file, part) })
}

// findVercelStaticFiles finds the static files.
func (p *Project) findVercelStaticFiles(c vercelFile, pkg packageFile, ignored vercelIgnore) {
	f := p.findFramework(pkg)
	p.staticDir = cmp.Or(p.staticDir, c.OutputDirectory)
	switch {
	case p.staticDir != "":
		p.staticDir = path.Clean("./" + p.staticDir) // a leading slash stands for the project
	case len(c.Builds) > 0: // only the listed files are published, under their own paths
		for _, build := range c.Builds {
			if build.Use == "@vercel/static" {
				p.staticDir, p.staticIgnoreRules = ".", cmp.Or(p.staticIgnoreRules, "*\n!*/\n")+"!"+path.Clean("/"+build.Src)+"\n"
			}
		}
	case f != nil && f.isBundler && f.name != "":
		p.staticDir = f.outputs[0].files
	case isDir(p.Dir, "public"):
		p.staticDir = "public"
	case p.jsRuntimeConfig.Vercel["app"] != nil:
		// The project's directory is the app's source code.
	case exists(p.Dir, "index.html"):
		p.staticDir = "."
	}
	if p.staticDir == "" {
		return
	}
	if pkg.script("build") != "" && (isInOutputDir(p.staticDir) || !exists(p.Dir, p.staticDir) || p.IsGitignored(p.staticDir)) {
		p.buildOutputs = []string{p.staticDir}
	}

	// A build's output is not uploaded to Vercel, so .vercelignore does not apply to it.
	if dir := filepath.Clean(p.staticDir); dir == "." {
		p.staticIgnoreRules += ignored.text + "\n" + vercelPrivateFiles
		p.staticUse |= selection.Vercel
	} else if dir == "public" && !ignored.excludes(dir, true) {
		p.staticIgnoreRules += ignored.rulesBelow(p.Dir, dir)
		p.staticUse |= selection.Vercel
	}
	p.Manifest.Assets.HTMLHandling = "none"
	p.routeFilesThroughVercelRules()
}

// routeFilesThroughVercelRules keeps nodes from serving files directly if a rule has to see the request first.
func (p *Project) routeFilesThroughVercelRules() {
	a := &p.Manifest.Assets
	for key := range p.jsRuntimeConfig.Vercel {
		precedesFiles := key == "middleware" || (key != "rewrites" && slices.Contains(vercelRoutingKeys, key))
		if precedesFiles && !a.IsZero() && a.RunWorkerFirst == nil {
			a.RunWorkerFirst = []string{"/*"}
		}
	}
}
