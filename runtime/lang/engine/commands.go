package engine

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
)

// CommandIndexName is the file in a JavaScript program that holds its CommandIndex.
const CommandIndexName = "commands/index.json"

// CommandIndex lists what the one-off commands of a JavaScript function can run. The engine runs one script, so each file
// is bundled as a program of its own.
type CommandIndex struct {
	Files   map[string]string   `json:"files"`             // the directory of each file's program, by the file's path in the project
	Scripts map[string][]string `json:"scripts,omitempty"` // the words of the package.json scripts that run one of the files
}

var (
	// harmlessManagerOptions change neither the package nor its script. Those with a value need "=".
	harmlessManagerOptions = strings.Fields("-s --silent -q --quiet --loglevel= --if-present --production --prod --omit= --color --no-color " +
		"--ignore-engines --port --port= --host --host= --bun --smol --hot --watch")

	// packageOptions select another package. Some managers take them for their own even after the script's name.
	packageOptions = strings.Fields("--prefix --cwd --dir --filter --workspace")
)

// ScriptName returns the script of the project's own package that a command such as "npm run migrate" names, and the
// script's arguments. ok is false if the package manager has an option that may select another package.
func ScriptName(args []string) (name string, rest []string, ok bool) {
	if len(args) < 2 || !slices.Contains([]string{"npm", "pnpm", "yarn", "bun", "deno", "node"}, args[0]) {
		return "", nil, false
	}

	manager, hasVerb := args[0], false
	for i := 1; i < len(args); i++ {
		arg := args[i]
		option, _, _ := strings.Cut(arg, "=")
		isManagers := strings.HasPrefix(arg, "-") && (name == "" || manager == "npm" || slices.Contains(packageOptions, option))
		switch {
		case arg == "--" && name != "":
			rest, i = append(rest, args[i+1:]...), len(args)
		case name == "" && !hasVerb && slices.Contains([]string{"run", "run-script", "task", "--run"}, arg):
			hasVerb = true
		case isManagers:
			if !slices.Contains(harmlessManagerOptions, strings.SplitAfter(arg, "=")[0]) {
				return "", nil, false
			}
		case name == "":
			name = arg
		default:
			rest = append(rest, arg)
		}
	}

	needsVerb := manager == "node" || manager == "deno"
	if name == "" || (!hasVerb && (needsVerb || name == "workspace" || name == "workspaces")) {
		return "", nil, false
	}
	return name, rest, true
}

// ScriptFile returns the file that a command such as "node migrate.js up" runs, and the file's arguments.
func ScriptFile(args []string) (file string, rest []string) {
	if len(args) > 1 && slices.Contains([]string{"node", "tsx", "ts-node"}, args[0]) {
		args = args[1:]
	}
	return path.Clean(args[0]), args[1:]
}

// SelectCommand returns the program that runs a command of a JavaScript function, and its file and arguments.
func SelectCommand(program fs.FS, args []string) (fs.FS, []string, error) {
	var index CommandIndex
	text, err := fs.ReadFile(program, CommandIndexName)
	if err == nil {
		err = json.Unmarshal(text, &index)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fmt.Errorf("read %s: %w", CommandIndexName, err)
	}
	if name, rest, ok := ScriptName(args); ok && len(index.Scripts[name]) > 0 {
		args = slices.Concat(index.Scripts[name], rest)
	} else if !ok && slices.Contains([]string{"npm", "pnpm", "yarn"}, args[0]) {
		return nil, nil, fmt.Errorf("cannot tell which script %s would run: remove its options, or put those for the script after --", args[0])
	}
	file, rest := ScriptFile(args)
	for _, extension := range []string{"", ".js", ".ts"} {
		if dir, ok := index.Files[file+extension]; ok {
			sub, err := fs.Sub(program, dir)
			return sub, append([]string{file + extension}, rest...), err
		}
	}
	known := "it has none"
	if len(index.Files) > 0 {
		known = "it has " + strings.Join(slices.Sorted(maps.Keys(index.Files)), ", ")
	}
	return nil, nil, fmt.Errorf("%.80q is not among the files that this revision can run (%s): list the file under commands in perigee.toml, and deploy again", file, known)
}
