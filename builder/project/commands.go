package project

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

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
	for name := range pkg.Scripts {
		if file, rest := p.scriptFile(pkg, name); file != "" {
			index.Scripts[name] = append([]string{file}, rest...)
			if p.Manifest.Commands == nil && databaseScriptPattern.MatchString(name) {
				required[file] = false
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
		file := p.releaseFile(pkg, words)
		if file == "" {
			return fmt.Errorf(`release: %s does not run a file of the project: set release in perigee.toml to a command such as "node migrate.js", `+
				`whose file calls your migration library, or to "" to run nothing`, command.Join(words))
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
			p.knowsAllInputs = false
			continue
		}
		index.Files[file] = fmt.Sprintf("%s/%d", path.Dir(engine.CommandIndexName), i)
		for name, content := range built.Files {
			program.Files[index.Files[file]+"/"+name] = content
		}
		program.Inputs = append(program.Inputs, built.Inputs...)
		p.loaded = append(p.loaded, built.Loaded...)
	}
	if len(index.Files) == 0 {
		return nil
	}
	program.Inputs = slices.Compact(slices.Sorted(slices.Values(program.Inputs)))
	program.Files[engine.CommandIndexName], err = json.Marshal(index)
	return err
}

// releaseFile returns the project's JavaScript file that a command runs, directly or through a script, or "".
func (p *Project) releaseFile(pkg packageFile, words []string) string {
	file, _ := p.commandFile(words)
	if name, _, ok := engine.ScriptName(words); ok {
		scripted, _ := p.scriptFile(pkg, name)
		return cmp.Or(scripted, file)
	}
	return file
}

// scriptFile is commandFile for a script of package.json that consists of one command.
func (p *Project) scriptFile(pkg packageFile, name string) (file string, rest []string) {
	commands, err := command.Parse(pkg.script(name))
	if err != nil || len(commands) != 1 || pkg.Scripts["pre"+name] != nil || pkg.Scripts["post"+name] != nil {
		return "", nil
	}
	return p.commandFile(commands[0])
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
