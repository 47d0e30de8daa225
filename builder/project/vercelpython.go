package project

import (
	"cmp"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

var (
	handlerClassPattern = regexp.MustCompile(`(?m)^(class (handler\(|Handler\(.*RequestHandler)|handler = [A-Z]\w*\s*$)`)
	hasAppPattern       = regexp.MustCompile(`(?m)^((app|application)\b[^=\n.(]*=|from .* import .*\b(app|application)\b|def (app|application|create_app|make_app)\(|async def app\()`)
	createsAppPattern   = regexp.MustCompile(`(?m)^(app|application)\b[^=\n]*=\s*(\w+\.)?(Flask|FastAPI|Starlette|Quart|Bottle)\(`)
)

// pythonPrivateFiles are never static files.
const pythonPrivateFiles = "\n*.py\n*.pyc\n*.db\n*.sqlite*\n/requirements*.txt\n/*.toml\n/Pipfile\n"

// vercelPythonCode is the code that answers the requests of a Python project for Vercel.
type vercelPythonCode struct {
	app, attribute string   // the app that receives all requests that nothing else answers; "" = none
	functions      []string // the files that are routed by their names
	foreign        []string // the functions in other languages
}

// detectVercelPython configures a Python project with vercel.json or with functions under api/.
// _perigee/platforms/vercel.py routes its requests.
func (p *Project) detectVercelPython() error {
	c, keys, readErr := p.readVercelFile()
	pkg, _ := p.readPackage() // a front end's file need not be valid
	code := p.findVercelPythonCode(c)
	if !p.isVercelPython(code, pkg) {
		return nil
	}
	if err := cmp.Or(readErr, p.checkKeys(c.file, keys, vercelKeys)); err != nil {
		return err
	}

	p.entryFile, p.pythonAppAttribute = code.app, code.attribute
	if code.app == "" {
		p.entryFile, p.pythonImportRoot = code.functions[0], "."
	}
	p.checkVercelServices(c.file, keys)
	p.checkVercelPythonParts(c, code, pkg)

	routing := vercelRouting(keys)
	p.jsRuntimeConfig.Vercel = routing
	if err := p.findVercelPythonFiles(c, code, pkg); err != nil {
		return err
	}

	if !p.needsVercelRouter(c, code) {
		p.jsRuntimeConfig.Vercel = nil
		return p.applyVercelSettings(c)
	}
	if manifest.SharesInstance(p.Manifest) {
		p.lacksPart(`with isolation = %q, one app receives all requests, without Vercel's routing: in perigee.toml, set isolation = "request", or set source to the app`, p.Manifest.Isolation)
	}
	routing["app"] = code.app
	routing["functions"] = append([]string{}, code.functions...)
	return p.applyVercelSettings(c)
}

func (p *Project) findVercelPythonCode(c vercelFile) (code vercelPythonCode) {
	matches := func(pattern *regexp.Regexp, file string) bool {
		text, _ := strict.ReadSource(filepath.Join(p.Dir, file)) // packing reports the error
		return pattern.Match(text)
	}

	var apps []string
	for _, file := range p.vercelFunctionFiles(c) {
		switch {
		case !source.IsPython(file):
			code.foreign = append(code.foreign, file)
		case matches(handlerClassPattern, file):
			code.functions = append(code.functions, file)
		case matches(hasAppPattern, file):
			apps = append(apps, file)
		}
	}

	file, attribute := p.findPythonApp()
	isApp := file != "" && !slices.Contains(code.functions, file) && (attribute != "" || matches(hasAppPattern, file))
	if len(c.Builds) > 0 {
		isApp = slices.Contains(apps, file)
	}

	switch {
	case isApp:
		code.app, code.attribute = file, attribute
		// Other modules usually belong to that app. They are functions if both create an app of their own.
		hasSiblings := slices.Contains(apps, file) && matches(createsAppPattern, file)
		for _, other := range apps {
			if other != file && (len(c.Builds) > 0 || (hasSiblings && matches(createsAppPattern, other))) {
				code.functions = append(code.functions, other)
			}
		}
	case len(apps) == 1 && len(code.functions) == 0:
		code.app = apps[0]
	default:
		code.functions = append(code.functions, apps...)
	}
	return code
}

// vercelFunctionFiles lists the source files that Vercel considers as functions, in any language.
func (p *Project) vercelFunctionFiles(c vercelFile) (files []string) {
	patterns := []string{"api/**"}
	if len(c.Builds) > 0 {
		patterns = nil
	}
	for _, build := range c.Builds {
		if !strings.Contains(build.Use, "/static") {
			patterns = append(patterns, path.Clean("./"+build.Src))
		}
	}

	for _, pattern := range patterns {
		found, _ := doublestar.Glob(os.DirFS(p.Dir), pattern, doublestar.WithFilesOnly(), doublestar.WithNoFollow()) // an invalid pattern matches nothing
		files = append(files, found...)
	}
	slices.Sort(files)

	ignored, _ := p.readVercelIgnore() // findVercelPythonFiles reports the error
	return slices.DeleteFunc(slices.Compact(files), func(file string) bool {
		isCode := source.IsSupportedFile(file) || isGo(file) || path.Ext(file) == ".rb"
		isAppAsset := strings.Contains(file, "/static/") || strings.Contains(file, "/templates/")
		return !isCode || isAppAsset || isHiddenFromVercel(file) || ignored.excludes(file, false)
	})
}

// isVercelPython tells such a project from other Python projects, and from a JavaScript project with some Python files.
func (p *Project) isVercelPython(code vercelPythonCode, pkg packageFile) bool {
	if code.app == "" && len(code.functions) == 0 {
		return false
	}

	isPythonProject := pyproject.IsProject(p.Dir)
	isPlainSite := exists(p.Dir, "index.html") && !exists(p.Dir, "package.json") && len(code.functions) > 0
	runsJavaScript := len(code.foreign) > 0 || (p.findEntry(pkg) != "" && !isPlainSite)

	switch {
	case runsJavaScript && !isPythonProject:
		return false
	case exists(p.Dir, "vercel.json"), code.app == "":
		return true
	case len(code.functions) == 0:
		return !isPythonProject && strings.HasPrefix(code.app, "api/") // no other detection finds that app
	case !p.hasVercelMarker(): // a second app may be meant for another port
		p.warn("%s is not served beside %s: to route api/ by file name, add a vercel.json that contains {}", code.functions[0], code.app)
		return false
	}
	return true
}

// checkVercelPythonParts records the parts that cannot run beside Python.
func (p *Project) checkVercelPythonParts(c vercelFile, code vercelPythonCode, pkg packageFile) {
	parts := slices.Clone(code.foreign)
	if middleware := p.findScript("middleware.js"); middleware != "" {
		parts = append(parts, middleware)
	}
	if f := p.findFramework(pkg); f != nil && !f.isBundler && !f.ownsServerCode {
		parts = append(parts, "the pages of "+f.name)
	}
	if len(parts) > 0 {
		p.lacksPart("%s cannot run in one function with Python: deploy each language from its own directory, or set source = %q in perigee.toml to deploy only that file's app",
			strings.Join(parts, ", "), p.entryFile)
	}

	for _, build := range c.Builds {
		if !strings.Contains(build.Use, "python") && build.Use != "@vercel/static" {
			p.warn("%s: the builder %s does not run: set build and files in perigee.toml if the app needs its output", c.file, build.Use)
		}
	}
}

// findVercelPythonFiles finds the static files beside functions. An app elsewhere in the project has only public/, for
// which publishForPython is responsible.
func (p *Project) findVercelPythonFiles(c vercelFile, code vercelPythonCode, pkg packageFile) error {
	ignored, err := p.readVercelIgnore()
	if err != nil {
		return err
	}
	if c.BuildCommand != "" && p.Manifest.Build == "" {
		p.warn("%s: buildCommand does not run for a Python project: set build in perigee.toml if it creates files, or release if it migrates a database", c.file)
	}

	isOutsideAPI := code.app != "" && !strings.HasPrefix(code.app, "api/")
	if isOutsideAPI && len(c.Builds) == 0 {
		return nil
	}

	p.findVercelStaticFiles(c, pkg, ignored)
	if p.staticDir == "" || p.Manifest.Files != "" {
		return nil
	}

	// Git usually ignores the other directories, because they are the output of a build.
	p.staticIgnoreRules += pythonPrivateFiles
	if dir := path.Clean(p.staticDir); dir == "." || dir == publicDir {
		p.staticUse = p.guessedStaticUse(dir, c.OutputDirectory != "")
	}
	return nil
}

// needsVercelRouter is false for the most common project, whose only rule sends every request to its one app.
func (p *Project) needsVercelRouter(c vercelFile, code vercelPythonCode) bool {
	if len(code.functions) > 0 || len(c.Crons) > 0 || p.staticDir != "" {
		return true
	}

	for key, rules := range p.jsRuntimeConfig.Vercel {
		for _, rule := range (yamlValue{rules}).list() {
			pattern, destination := rule.get("source").orElse(rule.get("src")).text(), vercelDestination(rule)
			isPlainRewrite := (key == "rewrites" || key == "routes") && len(rule.keys()) == 2 && destination != ""
			if !isPlainRewrite || strings.ContainsAny(pattern+destination, ":?") {
				return true
			}
		}
	}
	return false
}
