package project

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/dotenv"
	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// defaultPort is the value of PORT, as in Go programs and containers.
const defaultPort = "8080"

// startState is how the project starts on its own platform, and what the function has made of that.
type startState struct {
	startup.Config

	isEntryNamed bool                // the manifest or the command line names the entry point
	adopted      map[string][]string // by file: the parts that the function has taken
	adoptions    []adoption          // those of the parts that need consent
	doubts       []string            // see doubt
	warnings     []string
}

// readStartup must run before the program is detected.
func (p *Project) readStartup(file string) {
	m := p.Manifest
	p.start = startState{
		Config: *startup.Read(p.realDir, startup.Options{
			Name: cmp.Or(p.options.Name, m.Name, toDNSLabel(filepath.Base(p.realDir))),
			Port: cmp.Or(m.Env["PORT"], defaultPort),
			Dirs: slices.Collect(source.Ancestors(p.realDir)),

			SkipsOptionalCommands: m.Declines(perigee.AdoptCommands),
		}),
		isEntryNamed: m.Source != "" || file != "",
		adopted:      map[string][]string{},
	}
}

// applyStartup completes the manifest of a detected program.
func (p *Project) applyStartup() error {
	if err := p.applyRelease(); err != nil {
		return err
	}
	if err := p.applyBlueprint(); err != nil {
		return err
	}
	if p.Manifest.Container == nil && !p.isSite() {
		p.applyStartCommand()
		p.checkPlatformBuild()
	}
	if !p.isServerless() && !p.isSite() {
		p.applyPlatformVariables() // those in the start command take precedence
		p.applyHealthPath()
		p.raiseLimits(0, p.start.MemoryMiB)
	}
	p.refuseGuess()
	p.checkTimeZone()
	p.checkVercelCrons()

	for _, file := range slices.Sorted(maps.Keys(p.start.adopted)) {
		parts := strings.Join(p.start.adopted[file], ", ")
		p.Choice = strings.TrimPrefix(fmt.Sprintf("%s\n%s: using %s", p.Choice, file, parts), "\n")
	}
	return nil
}

// adopt records a part of a file for the deploy's output.
func (p *Project) adopt(file, part string) {
	p.start.adopted[file] = append(p.start.adopted[file], part)
}

func (p *Project) warnOfStartup(format string, args ...any) {
	p.start.warnings = append(p.start.warnings, fmt.Sprintf(format, args...))
}

// isServerless reports whether the project's configuration is for a platform that has no start command.
func (p *Project) isServerless() bool {
	m := p.Manifest
	isLambda := m.Lambda.Handler != "" || p.jsRuntimeConfig.Lambda.Routes != nil || p.pythonImportRoot != ""
	return p.platform.HasWranglerConfig || p.cf != nil || p.spinApp != nil || isLambda
}

// applyStartCommand applies the parts of the start command that belong to the detected program, and doubts the others.
func (p *Project) applyStartCommand() {
	c := &p.start.Start
	isJavaScript := source.IsJavaScript(p.Manifest.Source)
	hasServer := !p.isServerless() && p.platform.Functions == nil

	// In other projects, the scripts serve the front end or a local emulator.
	isRelevant := c.File == startup.Procfile || (hasServer && (isJavaScript || !c.IsScript()))
	if c.Text == "" || !isRelevant {
		return
	}

	if p.start.StartIsOptional {
		p.recordAdoption(perigee.AdoptCommands, fmt.Sprintf("the start command `%s` of %s", c.Text, c.File), p.startsLike)
	}

	runsEntry := hasServer && p.startRunsEntry()
	switch {
	case c.Doubt != "" && !(c.IsScript() && p.startsDevelopmentTool()):
		p.doubt("%s: `%s` is not applied, because %s", c.File, c.Text, c.Doubt)
		if runsEntry {
			p.applyStartVariables()
			p.applyStartArguments()
		}
		return
	case p.startsDevelopmentTool():
		if parts := slices.Concat(slices.Sorted(maps.Keys(c.Variables)), c.Preloads); c.IsForDevelopment && runsEntry && len(parts) > 0 {
			p.warnOfStartup("%s: `%s` runs a script for development, so its variables and preloads (%s) are not applied", c.File, c.Text, strings.Join(parts, ", "))
		}
		if c.IsScript() {
			return
		}
	case runsEntry:
		p.applyStartVariables()
		p.applyStartArguments()
	case p.start.isEntryNamed, !hasServer, p.entryFile == "":
		if c.IsScript() {
			return // the manifest has chosen another program
		}
		if c.IsShellScript() {
			p.checkSkippedCommand(c.Server)
		}
	case p.isFrameworkServer:
		p.applyStartVariables()
	default:
		p.applyStartVariables()
		p.doubt("%s: cannot tell which file `%s` runs", c.File, c.Server)
	}

	for _, earlier := range c.Earlier {
		p.checkSkippedCommand(earlier)
	}
}

// startsLike reports whether a revision that has followed the start script runs the same as the start command does.
func (p *Project) startsLike(live *perigee.Manifest) bool {
	m, c, script := p.Manifest, &p.start.Start, &p.start.Script
	if live.Source != m.Source || live.Wasm != m.Wasm || !slices.Equal(live.Args, m.Args) {
		return false
	}
	for _, variables := range []map[string]string{c.Variables, script.Variables} {
		for name := range variables {
			if live.Env[name] != m.Env[name] {
				return false
			}
		}
	}

	// A manifest does not record the remaining parts.
	if source.IsJavaScript(m.Source) {
		return slices.Equal(c.Args, script.Args) && slices.Equal(c.Preloads, script.Preloads)
	}
	return slices.Contains([]string{"", "app", "application"}, p.pythonAppAttribute)
}

// startRunsEntry reports whether the function takes the place of the start command's program.
func (p *Project) startRunsEntry() bool {
	c := &p.start.Start
	switch {
	case source.IsPython(p.entryFile):
		file, _ := pyproject.StartedApp(p.Dir, c)
		return file == filepath.ToSlash(p.entryFile) || (file == "" && pyproject.IsServerCommand(c))
	case isGo(p.entryFile):
		return p.startsGoProgram(p.entryFile)
	}
	return p.isEntryOf(c)
}

// isEntryOf reports whether a command passes the function's entry point to a JavaScript runtime.
func (p *Project) isEntryOf(c *startup.Command) bool {
	if c.Entry == "" || p.entryFile == "" {
		return false
	}
	if file := p.findScript(c.Entry); file != "" {
		return filepath.Clean(file) == filepath.Clean(p.entryFile)
	}

	// Without its build, a project is deployed from the source of the started file.
	stem := func(file string) string { return strings.TrimSuffix(filepath.Base(file), filepath.Ext(file)) }
	return isInOutputDir(c.Entry) && stem(c.Entry) == stem(p.entryFile)
}

// startsGoProgram reports whether the start command runs the main package with a file.
func (p *Project) startsGoProgram(file string) bool {
	c := &p.start.Start
	dir := path.Dir(filepath.ToSlash(file))
	if c.Program == "go" {
		return len(c.Args) > 1 && c.Args[0] == "run" && slices.Contains([]string{dir, filepath.ToSlash(file)}, path.Clean(c.Args[1]))
	}

	// The build chooses the executable's name. A file in the project is usually a script, unless it is a leftover build.
	name := path.Base(c.Program)
	isNamedAfterPackage := name == path.Base(dir) || strings.Contains(string(p.readOptional("go.mod")), name+"\n")
	isBuilt := strings.Contains(c.Program, "/") && !c.IsShellScript() && !p.isScriptFile(c.Program)
	return c.Program != "" && !c.IsScript() && (isNamedAfterPackage || isBuilt)
}

func (p *Project) isScriptFile(name string) bool {
	f, err := os.Open(filepath.Join(p.Dir, name))
	if err != nil {
		return false
	}
	defer f.Close()

	var start [2]byte
	_, err = f.Read(start[:])
	return err == nil && string(start[:]) == "#!"
}

// startsDevelopmentTool reports whether the start command is meant for the author's machine.
func (p *Project) startsDevelopmentTool() bool {
	c := &p.start.Start
	if c.IsForDevelopment || c.Entry != "" {
		return c.IsForDevelopment
	}
	return previewCommandPattern.MatchString(c.Server) || (c.Script != "" && developmentCommandPattern.MatchString(c.Server))
}

// startsOtherServer reports whether the project's server is a tool that no function replaces, such as a package's command.
func (p *Project) startsOtherServer() bool {
	c := &p.start.Start
	if c.Program == "" || p.startsDevelopmentTool() || p.isServerless() || p.isFrameworkServer || p.platform.Functions != nil {
		return false
	}
	if source.IsPython(p.entryFile) || isGo(p.entryFile) {
		return !c.IsScript() && !p.startRunsEntry()
	}
	return !c.RunsJavaScript()
}

func (p *Project) applyStartVariables() {
	c := &p.start.Start
	for _, name := range slices.Sorted(maps.Keys(c.Variables)) {
		value := c.Variables[name]
		isDefault := name == "NODE_ENV" && value == "production"
		if !isDefault && !p.hasVariable(name) {
			p.adopt(c.File, "the variable "+name)
			p.setVariable(name, value)
		}
	}
}

// applyStartArguments applies the preloads and arguments of a command that runs the entry point.
func (p *Project) applyStartArguments() {
	c, m := &p.start.Start, p.Manifest
	args, unapplied := c.Args, slices.Clone(c.Unapplied)
	switch {
	case source.IsPython(p.entryFile):
		args, unapplied = nil, append(unapplied, pyproject.UnappliedOptions(c)...)
	case isGo(p.entryFile):
		if args = goArguments(c); p.isWritten("args") {
			args = nil
		}
	case len(args) > 0 && (m.RunsOnV8() || c.Program == "deno"):
		args, unapplied = nil, append(unapplied, command.Join(args))
	}

	for _, module := range c.Preloads {
		p.adopt(c.File, "the preload "+module)
		p.platform.Preloads = append(p.platform.Preloads, module)
	}
	if len(args) > 0 {
		p.adopt(c.File, "the arguments "+strings.Join(args, " "))
		if isGo(p.entryFile) {
			m.Args = args
		} else {
			p.platform.Args = args
		}
	}

	for _, part := range unapplied {
		name, _, _ := strings.Cut(part, "=")
		switch isFile := strings.Contains(part, "--env-file") || strings.HasPrefix(part, "dotenv"); {
		case p.hasVariable(name), p.start.HasVariable(name), isFile && p.isWritten("secrets"):
		case isFile:
			p.checkVariableFile(part)
		default:
			p.doubt("%s: `%s` of the start command is not applied: if the app needs it, use [env] in perigee.toml or the app's own code", c.File, part)
		}
	}
}

// checkVariableFile refuses a function that lacks variables of the file which a part of the start command loads.
func (p *Project) checkVariableFile(part string) {
	c := &p.start.Start
	files := strings.FieldsFunc(part, func(r rune) bool { return r == ' ' || r == '=' })
	files = slices.DeleteFunc(files, func(word string) bool { return !exists(p.Dir, c.Dir, word) })
	if len(files) == 0 {
		files = []string{".env"}
	}

	var missing []string
	hasValues := false
	for _, file := range files {
		entries, _ := dotenv.Parse(file, p.readOptional(path.Join(c.Dir, file))) // `perigee secret import` reports invalid entries
		for _, e := range entries {
			hasValues = true
			if p.lacksVariable(e.Name) {
				missing = append(missing, e.Name)
			}
		}
	}

	const problem = "%s: `%s` is not applied, because a deploy reads no .env file: upload its values with `perigee secret import`, and %s"
	switch isOptional := strings.Contains(part, "-if-exists"); {
	case !hasValues, isOptional && len(missing) > 0:
		p.warnOfStartup(problem, c.File, part, "list them under secrets in perigee.toml")
	case len(missing) > 0:
		names := slices.Compact(slices.Sorted(slices.Values(slices.Concat(p.Manifest.Secrets, missing))))
		p.refuseDeploy(problem+"omit the names that the app does not need", c.File, part, manifestAdvice("secrets = "+tomlList(names)))
	}
}

func (p *Project) lacksVariable(name string) bool {
	return !p.hasVariable(name) && !p.start.HasVariable(name) && name != "PORT" && name != "NODE_ENV"
}

// checkDotenv refuses a server without the variables that it loads from .env. Its code often has a fallback, such as a
// well-known session key, so nothing else would show that they are missing.
func (p *Project) checkDotenv(program *source.Program) {
	isDotenv := func(file string) bool { return strings.Contains(filepath.ToSlash(file), "/node_modules/dotenv/") }
	if p.options.Dev || p.isWritten("secrets") || !slices.ContainsFunc(program.Inputs, isDotenv) {
		return
	}

	var missing []string
	entries, _ := dotenv.Parse(".env", p.readOptional(".env")) // `perigee secret import` reports invalid entries
	for _, e := range entries {
		if p.lacksVariable(e.Name) && program.ContainsWord(e.Name) {
			missing = append(missing, e.Name)
		}
	}
	if len(missing) > 0 {
		p.refuseDeploy("a deploy reads no .env file, so the function would lack its values: upload them with `perigee secret import`, and %s"+
			"omit the names that the app does not need", manifestAdvice("secrets = "+tomlList(missing)))
	}
}

// goArguments returns the arguments that a start command passes to a Go program.
func goArguments(c *startup.Command) []string {
	if c.Program == "go" {
		return c.Args[min(2, len(c.Args)):] // after `run PACKAGE`
	}
	return c.Args
}

var (
	migrationPattern = regexp.MustCompile(`(?i)migrat|upgrade|seed|\bdb\b`)
	buildStepPattern = regexp.MustCompile(`^(npx )?(tsc\b|\w+ (run )?build$)`)
	installPattern   = regexp.MustCompile(`^((npm|pnpm|yarn|bun) (install|i|ci)( -\S+)*|yarn|pip3? install -r requirements\.txt)$`)
)

// checkSkippedCommand doubts a command of the start line that does not run, unless the manifest has taken its place.
func (p *Project) checkSkippedCommand(skipped string) {
	m := p.Manifest
	isMigration := migrationPattern.MatchString(skipped)
	runsBuild := m.Build != "" || p.RunsBuildScript()
	switch {
	case strings.Contains(m.Release, skipped), strings.Contains(m.Build, skipped):
	case isMigration && p.isWritten("release"), !isMigration && p.isWritten("build"):
	case runsBuild && buildStepPattern.MatchString(skipped):
	case installPattern.MatchString(skipped): // a missing package fails the deploy
	case strings.TrimPrefix(skipped, "npx ") == "tsc" && path.Ext(p.entryFile) == ".ts": // the bundler compiles the source
	case isMigration && m.Release == "":
		p.checkSkippedMigration(skipped)
	default:
		p.doubt("%s: the command `%s` does not run: in perigee.toml, set build to a command that creates files, and release to one that migrates a database",
			p.start.Start.File, skipped)
	}
}

// checkSkippedMigration refuses a server that would go live without its tables. Confirming the program does not change that.
func (p *Project) checkSkippedMigration(skipped string) {
	report := p.refuseDeploy
	if p.isServerless() || (p.start.isEntryNamed && !p.startRunsEntry()) { // the line starts another program
		report = p.warnOfStartup
	}

	report("%s: %s", p.start.Start.File, p.describeSkippedMigration(skipped))
}

func (p *Project) describeSkippedMigration(skipped string) string {
	remedy := "set release in perigee.toml to a command that the function can run (see docs/deploy/commands.md)"
	if p.canRelease(skipped) {
		remedy = fmt.Sprintf("add release = %q to perigee.toml", skipped)
	}
	return fmt.Sprintf("the command `%s` does not run: to migrate in each deploy, %s; if you do that yourself, set release = \"\"", skipped, remedy)
}

var (
	// buildMigrationPattern is narrower than migrationPattern, because a build also upgrades and compiles things.
	buildMigrationPattern = regexp.MustCompile(`(?i)migrat|\bdb[ :](push|upgrade)\b|\balembic upgrade\b`)
	// preparationPattern matches the commands that only fetch, compile or copy what a migration needs.
	preparationPattern = regexp.MustCompile(`\b(install|build)\b|^(cp|mv|chmod|mkdir|curl|echo|cd) `)
)

// checkPlatformBuild refuses a server whose platform migrates its database in the build, which does not run here.
func (p *Project) checkPlatformBuild() {
	m := p.Manifest
	if p.isServerless() || p.platform.Functions != nil || m.Release != "" || p.isWritten("release") {
		return
	}

	for _, step := range p.start.Build {
		isMigration := buildMigrationPattern.MatchString(step.Text) && !preparationPattern.MatchString(step.Text)
		if isMigration && !strings.Contains(m.Build, step.Text) {
			p.refuseDeploy("%s: in %s, %s", step.File, step.Name, p.describeSkippedMigration(step.Text))
			return
		}
	}
}

// providePort sets PORT for a JavaScript server that mentions it.
func (p *Project) providePort(program *source.Program) {
	if !p.isServerless() && program.ContainsWord("PORT") && (program.IsForNode || program.ContainsWord("listen")) {
		p.setVariable("PORT", defaultPort)
	}
}

// startedEntry returns the path that the start command passes to a JavaScript runtime, if that decides the entry point.
func (p *Project) startedEntry() string {
	c := &p.start.Start
	if (c.IsForDevelopment && c.IsScript()) || strings.Contains(c.Entry, "node_modules/") {
		return ""
	}
	return c.Entry
}

// platformStartsJavaScript reports whether a file such as the Procfile says that the server is in JavaScript.
func (p *Project) platformStartsJavaScript() bool {
	return p.startedEntry() != "" && !p.start.Start.IsScript()
}

// belongsToOtherProcess reports whether a file is the program of a worker or a job, which must not become public.
func (p *Project) belongsToOtherProcess(file string) bool {
	if p.startedEntry() != "" && p.findScript(p.startedEntry()) == file {
		return false
	}
	return slices.ContainsFunc(p.start.Processes, func(c startup.Command) bool { return c.Entry != "" && p.findScript(c.Entry) == file })
}
