package project

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee/internal/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/command"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/lang/engine"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// procfileCommand returns the command of a process type in the project's Procfile, or "".
func (p *Project) procfileCommand(process string) string {
	text, _ := strict.ReadThirdPartyConfig(filepath.Join(p.Dir, "Procfile")) // the file is optional
	for line := range strings.Lines(string(text)) {
		if name, line, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == process {
			return strings.TrimSpace(line)
		}
	}
	return ""
}

// applyProcfileRelease takes the release command from a Procfile. One that cannot run is an error, because the revision
// would otherwise serve without its migrations.
func (p *Project) applyProcfileRelease() error {
	line := p.procfileCommand("release")
	if line == "" {
		return nil
	}
	p.hasProcfileRelease = true
	if !defaults.ProcfileRelease.AppliesTo(p.Manifest) {
		return nil
	}
	commands, err := command.Parse(line)
	if err == nil && p.Manifest.Source == "" && p.Manifest.Container == nil {
		line, err = p.moduleArguments(commands)
	}
	if err != nil {
		return fmt.Errorf(`release in the Procfile: %w; to replace that line, set release in perigee.toml, or release = "" to run nothing`, err)
	}
	p.Manifest.Release = line
	return nil
}

// moduleArguments removes the program's name from each command of a Procfile.
func (p *Project) moduleArguments(commands [][]string) (string, error) {
	server, _, _ := strings.Cut(p.procfileCommand("web"), " ")
	lines := make([]string, len(commands))
	for i, words := range commands {
		if server == "" || path.Base(words[0]) != path.Base(server) || len(words) == 1 {
			return "", fmt.Errorf("%s is not a subcommand of the program in the web line, which is the only one that is deployed", strings.Join(words, " "))
		}
		lines[i] = command.Join(words[1:])
	}
	return strings.Join(lines, " && "), nil
}

// databaseScriptPattern matches the package.json scripts whose files are bundled as commands by default.
var databaseScriptPattern = regexp.MustCompile(`migrat|seed|^db[:-]`)

// addCommands bundles the JavaScript files that one-off commands can run: those in the key commands, those of the release
// command, and by default those of the scripts in package.json that maintain a database.
func (p *Project) addCommands(program *source.Program) error {
	pkg, err := p.readPackage()
	if err != nil {
		return err
	}
	index := engine.CommandIndex{Files: map[string]string{}, Scripts: map[string][]string{}}
	required := map[string]bool{} // by file
	for name, script := range pkg.Scripts {
		line, _ := script.(string)
		if commands, err := command.Parse(line); err == nil && len(commands) == 1 && pkg.Scripts["pre"+name] == nil && pkg.Scripts["post"+name] == nil {
			if file, rest := p.commandFile(commands[0]); file != "" {
				index.Scripts[name] = append([]string{file}, rest...)
				if p.Manifest.Commands == nil && databaseScriptPattern.MatchString(name) {
					required[file] = false
				}
			}
		}
	}
	for _, pattern := range p.Manifest.Commands {
		files, _ := doublestar.Glob(os.DirFS(p.Dir), path.Clean(pattern), doublestar.WithFilesOnly()) // an invalid pattern matches nothing
		if files = slices.DeleteFunc(files, func(file string) bool { return !source.IsJavaScript(file) }); len(files) == 0 {
			return fmt.Errorf("commands: %s matches no JavaScript or TypeScript file in %s", pattern, p.Dir)
		}
		for _, file := range files {
			required[file] = true
		}
	}
	release, _ := command.Parse(p.Manifest.Release) // it has been checked, and "" has no commands
	for _, words := range release {
		file, _ := p.commandFile(words)
		if name, _, ok := engine.ScriptName(words); ok && index.Scripts[name] != nil {
			file = index.Scripts[name][0]
		}
		if file == "" {
			err := fmt.Errorf(`release: %s does not run a file of the project: set release in perigee.toml to a command such as "node migrate.js", `+
				`whose file calls your migration library, or to "" to run nothing`, command.Join(words))
			if !p.AssumesCompatibility || !p.hasProcfileRelease {
				return err
			}
			p.warn("a deploy is refused unless the function has the defaults of release %s: %v", defaults.Previous(defaults.ProcfileRelease.Release), err)
			continue
		}
		required[file] = true
	}
	for i, file := range slices.Sorted(maps.Keys(required)) {
		o := p.bundlerOptions()
		o.Command, o.Warm, o.Platform.Functions, o.Platform.Node = true, nil, nil, !o.Platform.HasWranglerConfig
		built, err := source.Bundle(p.Dir, file, o)
		if err != nil && required[file] {
			return fmt.Errorf("bundle the command %s: %w", file, err)
		} else if err != nil {
			p.warn("%s cannot be bundled, so `perigee run` cannot run it: list it under commands in perigee.toml to see why, or set commands = []", file)
			continue
		}
		index.Files[file] = fmt.Sprintf("%s/%d", path.Dir(engine.CommandIndexName), i)
		for name, content := range built.Files {
			program.Files[index.Files[file]+"/"+name] = content
		}
		program.Inputs = append(program.Inputs, built.Inputs...)
		program.FeatureLevel = max(program.FeatureLevel, built.FeatureLevel)
	}
	if len(index.Files) == 0 {
		return nil
	}
	program.Inputs = slices.Compact(slices.Sorted(slices.Values(program.Inputs)))
	program.Files[engine.CommandIndexName], err = json.Marshal(index)
	return err
}

// commandFile returns the project's JavaScript file that a command runs, or "", and the file's arguments.
func (p *Project) commandFile(words []string) (file string, rest []string) {
	file, rest = engine.ScriptFile(words)
	for _, extension := range []string{"", ".js", ".ts"} { // as in engine.SelectCommand
		if name := file + extension; source.IsJavaScript(name) && filepath.IsLocal(name) && exists(p.Dir, name) && !isDir(p.Dir, name) && (extension == "" || len(rest)+1 < len(words)) {
			return name, rest
		}
	}
	return "", nil
}
