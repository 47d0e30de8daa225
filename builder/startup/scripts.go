package startup

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

const packageFile = "package.json"

// herokuBuildScript is the script that Heroku runs instead of build.
const herokuBuildScript = "heroku-postbuild"

// scripts are those of package.json and the tasks of deno.json.
type scripts struct {
	byName map[string]Line
	main   string // the file that `node .` runs
}

func readScripts(dir string) scripts {
	s := scripts{byName: map[string]Line{}, main: "."}
	for _, file := range []string{"deno.jsonc", "deno.json", packageFile} {
		var pkg struct {
			Main           any
			Scripts, Tasks map[string]any
		}
		_ = strict.ReadJSONC(filepath.Join(dir, file), &pkg) // package project reports an invalid file

		for _, table := range []map[string]any{pkg.Tasks, pkg.Scripts} {
			for name, script := range table {
				s.byName[name] = Line{file, name, textOrField(script, "command")}
			}
		}
		if main, _ := pkg.Main.(string); main != "" {
			s.main = main
		}
	}
	return s
}

func (s scripts) startLine() Line {
	if line := s.byName["start:prod"]; line.Text != "" {
		return line
	}
	return s.byName["start"]
}

// calledBy returns the script that a command such as `npm run serve -- --quiet` runs, and its further arguments.
func (s scripts) calledBy(words []word) (script Line, rest []word) {
	name, args, ok := engine.ScriptName(textsOf(words))
	if !ok {
		return Line{}, nil
	}
	for _, arg := range args {
		rest = append(rest, word{arg, slices.Contains(words, word{arg, true})})
	}
	return s.byName[name], rest
}

// GuessFiles returns the words of a script's last command that may name a JavaScript entry point. Unlike Command, it also
// finds them behind tools that it does not know. script is the value in package.json or deno.json.
func GuessFiles(script any) (files []string) {
	text := textOrField(script, "command")
	words := strings.Fields(text[strings.LastIndexAny(text, "&;")+1:])
	runner := slices.IndexFunc(words, func(word string) bool { return slices.Contains(javaScriptRunners, word) })
	for i := runner + 1; runner >= 0 && i < len(words); i++ {
		switch word := strings.Trim(words[i], `"'`); {
		case slices.Contains([]string{"-r", "--require", "--import", "--loader"}, word):
			i++ // the next word is the flag's value
		case !strings.HasPrefix(word, "-") && !slices.Contains([]string{".", "run", "serve", "watch"}, word):
			files = append(files, word)
		}
	}
	return files
}
