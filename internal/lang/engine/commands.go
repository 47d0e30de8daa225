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

// ScriptName returns the package.json script that a command such as "npm run migrate" names, and the other arguments.
func ScriptName(args []string) (name string, rest []string, ok bool) {
	if len(args) < 2 || !slices.Contains([]string{"npm", "pnpm", "yarn"}, args[0]) {
		return "", nil, false
	}
	if args = args[1:]; args[0] == "run" && len(args) > 1 {
		args = args[1:]
	}
	if name, rest = args[0], args[1:]; len(rest) > 0 && rest[0] == "--" {
		rest = rest[1:]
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
