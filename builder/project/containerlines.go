package project

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/builder/gobuild"
	"github.com/perigee-edge/perigee/builder/image"
	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// This file writes the lines of perigee.toml that run a project's server in a container.

// keysReplacedByContainer are the usual keys of a manifest that cannot stay beside the lines of a container.
var keysReplacedByContainer = []string{"source", "files", "include", "isolation", "runtime", "warm", "args", "commands"}

const noContainerLines = "Perigee knows no lines that run this project in a container: " +
	"if it is a server, add a Dockerfile that starts it, and deploy again to get them (docs/write/containers.md)"

// containerPlan is a way to run a server on a base image.
type containerPlan struct {
	image     string
	build     string // "" = keep the manifest's
	command   []string
	release   string // "" = keep the project's
	variables map[string]string
}

// withContainerLines ends a refusal that only mentions containers with the lines of one, or says that none are known.
func (p *Project) withContainerLines(err error) error {
	if text := err.Error(); !strings.Contains(text, advice.Container) || strings.Contains(text, "container.image") {
		return err
	}
	return fmt.Errorf("%w\n%s", err, cmp.Or(p.containerOffer(), noContainerLines))
}

// containerOffer describes the container for the project's server in any language, or returns "".
func (p *Project) containerOffer() string {
	var offer string
	switch {
	case p.containerLines != nil:
		offer = p.describeContainer(p.containerLines)
	case p.isServerless():
		return ""
	case p.start.Image != nil && !p.start.isEntryNamed:
		return p.describePlatformImage()
	case p.start.Start.File == startup.Dockerfile:
		return p.describeDockerfile()
	case source.IsPython(p.entryFile), p.entryFile == "" && pyproject.IsProject(p.Dir):
		offer = p.describeNativeContainer(p.planPythonContainer())
	case isGo(p.entryFile):
		offer = p.describeNativeContainer(p.planGoContainer())
	case p.entryFile != "" || !hasNativeProject(p.Dir): // otherwise the scripts may belong to a front end
		pkg, _ := p.readPackage() // detection has reported the error
		offer = p.containerAdvice(pkg, output{server: filepath.ToSlash(p.entryFile), listens: p.isListeningFile(p.entryFile)})
	}
	return cmp.Or(offer, p.describeDockerfile())
}

func (p *Project) isListeningFile(file string) bool {
	code := p.readOptional(file)
	return importsHTTPPattern.Match(code) && serverCodePattern.Match(code)
}

// containerAdvice describes the container for the start command, or else for a server that listens. It returns "" if the
// project has neither.
func (p *Project) containerAdvice(pkg packageFile, o output) string {
	return p.describeContainer(p.findContainerLines(pkg, o))
}

func (p *Project) describeContainer(lines []string) string {
	if lines == nil {
		return ""
	}

	text := "to run it in a container, " + p.containerSteps(lines)
	if runtime.GOOS != "linux" || source.Root(p.realDir) != p.realDir {
		text += "\nthe container gets only this directory, so its node_modules must be complete, and built for Linux (docs/write/containers.md)"
	}
	return text
}

func (p *Project) describeNativeContainer(plan *containerPlan) string {
	if plan == nil {
		return ""
	}
	preparation := ""
	if strings.Contains(plan.build, "uv pip install") {
		preparation = "install a current uv (`pip install uv`), "
	}
	if p.isWritten("build") && p.Manifest.Build != "" {
		plan.build = p.Manifest.Build + " && " + plan.build
	}

	lines := p.linesOf(plan)
	return "to run it in a container on amd64, " + preparation + p.containerSteps(lines)
}

func (p *Project) describeDockerfile() string {
	if !exists(p.Dir, "Dockerfile") {
		return ""
	}

	lines := []string{p.nameLine(), fmt.Sprintf("build = %q", p.dockerBuild("Dockerfile", ".")), fmt.Sprintf("container.image = %q", savedImage)}
	return dockerfileAdvice + p.containerSteps(lines)
}

const (
	savedImage       = "docker-archive:image.tar"
	dockerfileAdvice = "to run its Dockerfile on amd64, add image.tar to .dockerignore, "
)

// dockerBuild returns the command that writes savedImage.
func (p *Project) dockerBuild(dockerfile, contextDir string) string {
	args := []string{contextDir}
	if dockerfile != path.Join(contextDir, "Dockerfile") {
		args = []string{"-f", dockerfile, contextDir}
	}
	return fmt.Sprintf("docker build --platform linux/amd64 -t %s %s && docker save -o image.tar %[1]s", p.containerName(), command.Join(args))
}

// containerSteps says how perigee.toml has to change for the lines of a container.
func (p *Project) containerSteps(lines []string) string {
	return p.keyRemoval(lines) + manifestAdvice(lines...) + p.databaseAdvice()
}

// findContainerLines returns the complete manifest of a JavaScript server's container, or nil.
func (p *Project) findContainerLines(pkg packageFile, o output) []string {
	start := &p.start.Start
	script := pkg.productionScript()
	isFromPlatform := start.Text != "" && !start.IsScript() && !p.startsDevelopmentTool() && (exists(p.Dir, "package.json") || start.RunsJavaScript())
	isFromPlatform = isFromPlatform && start.File != p.start.Dockerfile // its command needs its image
	if isFromPlatform {
		script = start.Script
	}

	// The preset of another platform moves the server, but leaves the start script as it is.
	isMissingOutput := func(word string) bool {
		return source.IsJavaScript(word) && isInOutputDir(word) && !exists(p.Dir, word)
	}
	isBuilt := isInOutputDir(o.server) && exists(p.Dir, o.server)
	startsMissingFile := isBuilt && slices.ContainsFunc(strings.Fields(pkg.productionCommand()), isMissingOutput)

	plan := &containerPlan{image: p.chooseNodeImage(), variables: map[string]string{"NODE_ENV": "production"}}
	maps.Copy(plan.variables, o.env)
	manager := "npm"
	if slices.Contains(strings.Fields(pkg.productionCommand()), "bun") || (isFromPlatform && start.Program == "bun") {
		plan.image, manager = p.chooseImage(bunImage), "bun"
	}

	switch {
	case start.Program == "deno", p.linksToOutsidePackages():
		return nil
	case script != "" && (!startsMissingFile || manager == "bun"):
		plan.command = []string{manager, "run", script}
	case isFromPlatform && !startsMissingFile:
		plan.command = nodeCommand(start.Text)
	case o.listens:
		plan.command = []string{"node", o.server}
	default:
		return nil
	}

	if line := p.start.Release.Text; line != "" && !p.isWritten("release") {
		if words := nodeCommand(line); words[0] == "sh" {
			plan.release = command.Join(words)
		}
	}
	if pkg.script("build") != "" && !p.isWritten("build") {
		plan.build = p.nodeBuild(pkg)
	}

	// A .dockerignore is written for a Dockerfile, which installs and builds inside the image.
	lines := p.linesOf(plan)
	generated := slices.DeleteFunc(append([]string{"node_modules"}, outputDirs...), func(dir string) bool { return dir == ".vercel" })
	if ignored := image.DockerIgnored(p.Dir, generated); len(ignored) > 0 {
		lines = append(lines, "include = "+tomlList(slices.Compact(append([]string{"node_modules"}, ignored...))))
	}
	return lines
}

// linksToOutsidePackages reports whether node_modules has links that leave the project, as in a workspace. An image cannot
// have them.
func (p *Project) linksToOutsidePackages() bool {
	packages, _ := doublestar.Glob(os.DirFS(p.realDir), "node_modules/{[^.@]*,@*/*}") // the pattern is valid
	return slices.ContainsFunc(packages, func(name string) bool {
		target, err := source.RealPath(filepath.Join(p.realDir, name))
		return err == nil && !source.Contains(p.realDir, target)
	})
}

var otherManagerPattern = regexp.MustCompile(`\bpnpm (run )?`)

// nodeCommand returns the words that run a shell's line on Node.js's image. As on Heroku, it finds the commands of packages.
func nodeCommand(line string) []string {
	commands, err := command.Parse(line)
	if err == nil && len(commands) == 1 && slices.Contains([]string{"node", "npm", "npx", "bun"}, commands[0][0]) {
		return commands[0]
	}
	return []string{"sh", "-c", "PATH=$PATH:/app/node_modules/.bin; " + otherManagerPattern.ReplaceAllString(line, "npm run ")}
}

// nodeBuild returns the command that builds a Node.js server. That of vercel.json may build for Vercel instead.
func (p *Project) nodeBuild(pkg packageFile) string {
	build := p.Manifest.Build
	mentionsVercel := func(word string) bool { return strings.Contains(strings.ToLower(word+pkg.script(word)), "vercel") }
	if build == "" || slices.ContainsFunc(strings.Fields(build), mentionsVercel) {
		return source.PackageManagerOf(p.realDir).Run("build")
	}
	return build
}

var (
	// pythonAppPattern captures the name of an application, and the function that creates it.
	pythonAppPattern = regexp.MustCompile(`(?m)^(app|application)(?:: *[\w.]+)? *= *[\w.]*(Flask|wsgi_application|FastAPI|Starlette|Quart|asgi_application|http_app)\(`)

	// The scripts of packages name the interpreter that installed them, so the image has to run them as modules.
	pythonToolPattern = regexp.MustCompile(`((?:^|&&|;)\s*(?:\w+=\S*\s+|exec\s+)*)(?:(?:uv|poetry|pipenv|pdm) run )?` +
		`(?:(gunicorn|uvicorn|hypercorn|daphne|granian|flask|fastapi|alembic|streamlit|panel|chainlit)\b|(?:python3? )?([\w./-]+\.py|-m)\b)`)
)

// planPythonContainer returns nil unless the project declares its dependencies, and has a start command or a known kind of app.
func (p *Project) planPythonContainer() *containerPlan {
	start := &p.start.Start
	app := pythonAppPattern.FindStringSubmatch(string(p.readOptional(p.entryFile)))

	var line, server string
	switch {
	case !start.IsScript() && pythonToolPattern.MatchString(start.Server):
		line = start.Text
		if start.Program == "gunicorn" || start.Program == "uvicorn" {
			server = start.Program
		}
	case app != nil:
		line = "uvicorn --host 0.0.0.0 --port $PORT"
		if app[2] == "Flask" || app[2] == "wsgi_application" {
			line = "gunicorn --threads 8"
		}
		server = strings.Fields(line)[0]
		module := strings.ReplaceAll(strings.TrimPrefix(strings.TrimSuffix(filepath.ToSlash(p.entryFile), ".py"), "src/"), "/", ".")
		line = "exec " + line + " " + command.Join([]string{module + ":" + cmp.Or(p.pythonAppAttribute, app[1])})
	default:
		return nil
	}

	series := p.choosePython()
	build := pyproject.LinuxInstallCommand(p.Dir, series, server)
	if build == "" {
		return nil
	}
	plan := &containerPlan{image: "python:" + series + "-slim", build: build, command: pythonCommand(line)}
	if release := p.releaseLine(); release != "" {
		plan.release = command.Join(pythonCommand(release))
	}
	return plan
}

// pythonCommand returns the words that run a shell's line with the packages of LinuxInstallCommand.
func pythonCommand(line string) []string {
	line = pythonToolPattern.ReplaceAllStringFunc(line, func(match string) string {
		m := pythonToolPattern.FindStringSubmatch(match)
		if m[2] != "" {
			return m[1] + "python3 -m " + m[2]
		}
		return m[1] + "python3 " + m[3]
	})
	return []string{"sh", "-c", "export PYTHONPATH=/app/packages:/app/src; " + line}
}

// releaseLine returns the release command as the project has written it.
func (p *Project) releaseLine() string {
	if p.isWritten("release") {
		return p.Manifest.Release
	}
	return p.start.Release.Text
}

// planGoContainer returns nil for a program that needs a C compiler for Linux.
func (p *Project) planGoContainer() *containerPlan {
	const executable = "server-linux"
	m := p.Manifest
	pkg := "./" + path.Dir(filepath.ToSlash(p.entryFile))
	if !gobuild.IsPureGoServer(context.Background(), p.realDir, pkg) {
		return nil
	}

	plan := &containerPlan{
		image:   "alpine:3", // it has root certificates, unlike Debian's image
		build:   "CGO_ENABLED=0 GOOS=linux GOARCH=amd64 go build -o " + executable + " " + command.Join([]string{strings.TrimSuffix(pkg, "/.")}),
		command: append([]string{"/app/" + executable}, m.Args...),
	}
	if p.startRunsEntry() {
		plan.variables = p.start.Start.Variables
	}

	release, _ := command.Parse(m.Release) // it has been checked, and "" has no commands
	for _, words := range release {
		plan.release = strings.TrimPrefix(plan.release+" && "+command.Join(append(plan.command[:1:1], words...)), " && ")
	}
	return plan
}

// fixedPortPattern matches a call that listens on a constant port, in JavaScript or Go.
var fixedPortPattern = regexp.MustCompile(`(?:\.listen\(\s*|(?:ListenAndServe\(|\.Run\(|\.Start\(|\.Listen\(|Addr:)\s*"[\w.]*:)(\d{2,5})\b`)

// containerPort returns the port of a server that ignores $PORT, or "".
func (p *Project) containerPort(plan *containerPlan) string {
	if start := &p.start.Start; !p.startsDevelopmentTool() && (!start.IsScript() || slices.Contains(plan.command, start.Script)) && start.FixedPort() != "" {
		return start.FixedPort()
	}

	code := string(p.readOptional(p.entryFile))
	if m := fixedPortPattern.FindStringSubmatch(code); m != nil && !strings.Contains(code, "PORT") {
		return m[1]
	}
	return ""
}

// linesOf returns the lines of a plan. Those for name, build and release may be missing.
func (p *Project) linesOf(plan *containerPlan) (lines []string) {
	if !p.isWritten("name") {
		lines = append(lines, p.nameLine())
	}
	if plan.build != "" {
		lines = append(lines, fmt.Sprintf("build = %q", plan.build))
	}
	if plan.release != "" {
		lines = append(lines, fmt.Sprintf("release = %q", plan.release))
	}

	// TOML allows no env.NAME beside a table [env], so the command then sets the variables.
	var variables, assignments []string
	for _, name := range slices.Sorted(maps.Keys(plan.variables)) {
		if !p.isWritten("env."+name) && !slices.Contains(p.Manifest.Secrets, name) {
			variables = append(variables, fmt.Sprintf("env.%s = %q", name, plan.variables[name]))
			assignments = append(assignments, name+"="+plan.variables[name])
		}
	}
	words := plan.command
	if p.isWritten("env") && len(assignments) > 0 {
		words, variables = slices.Concat([]string{"env"}, assignments, words), nil
	}

	lines = append(lines, fmt.Sprintf("container.image = %q", plan.image), `container.add = "."`, "container.command = "+tomlList(words))
	if port := p.containerPort(plan); port != "" && port != defaultPort {
		lines = append(lines, "container.port = "+port)
	}
	return append(lines, variables...)
}

// nameLine returns the manifest's line for the name, or "" if the manifest has one.
func (p *Project) nameLine() string {
	if p.isWritten("name") {
		return ""
	}
	return fmt.Sprintf("name = %q", p.containerName())
}

func (p *Project) containerName() string {
	return cmp.Or(p.options.Name, p.Manifest.Name, toDNSLabel(filepath.Base(p.realDir)), "app")
}

// keyRemoval names the keys of perigee.toml that have to make way for the lines of a container.
func (p *Project) keyRemoval(lines []string) string {
	keys := slices.Clone(keysReplacedByContainer)
	for _, line := range lines {
		if key, _, _ := strings.Cut(line, " = "); key == "build" || key == "release" {
			keys = append(keys, key)
		}
	}

	keys = slices.DeleteFunc(keys, func(key string) bool { return !p.isWritten(key) })
	if len(keys) == 0 {
		return ""
	}
	return "remove " + strings.Join(keys, ", ") + ", and "
}

func tomlList(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		var b strings.Builder
		encoder := json.NewEncoder(&b)
		encoder.SetEscapeHTML(false)
		_ = encoder.Encode(word) // strings always encode
		quoted[i] = strings.TrimSpace(b.String())
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}
