package startup

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// Command is a line that starts a server, after the scripts and wrappers in it have been followed.
type Command struct {
	Line

	Script  string   // the script of package.json that the line is, or that it only calls; "" = none
	Earlier []string // the commands before the server's
	Server  string   // the server's own command

	Dir       string            // the server's working directory, relative to the project and with slashes
	Variables map[string]string // those that the line sets for the server
	Program   string            // as written, such as "node" or "bin/shop"
	Args      []string          // the arguments of Entry, or else of Program

	Entry    string   // the path that a JavaScript runtime runs, relative to the project; it may lack its extension
	Preloads []string // the modules that are loaded before Entry, as import paths

	Unapplied []string // options, and parts whose values only a shell could tell
	Doubt     string   // why the fields above may describe another program than the server; "" = they do not

	IsForDevelopment bool // the line leads to a script such as dev
	TakesRequests    bool // for one of Config.Processes: it is a further server, and no worker
}

// maxDepth ends the search in scripts that call each other.
const maxDepth = 8

var (
	assignmentPattern = regexp.MustCompile(`(?s)^([A-Za-z_]\w*)=(.*)$`)
	fallbackPattern   = regexp.MustCompile(`^\$\{?(\w+)(?::?-([^$}]*))?\}?$`)
	shellFlagPattern  = regexp.MustCompile(`^-\w*c$`)
	devScriptPattern  = regexp.MustCompile(`(^|[:-])(dev|develop|development|debug|watch)($|[:-])`)
)

// resolver follows a line to its server.
type resolver struct {
	*Command
	scripts scripts
	port    string
	depth   int
}

// resolve derives the other fields from Line.
func (c *Command) resolve(s scripts, port string) {
	c.Dir, c.Variables = ".", map[string]string{}
	r := &resolver{Command: c, scripts: s, port: port}
	if c.IsScript() {
		c.Script = c.Name
		r.followScript(c.Line, nil)
		return
	}

	if steps := splitSteps(c.Text, port); len(steps) == 1 && len(steps[0].words) <= 3 {
		if script, rest := s.calledBy(steps[0].words); len(rest) == 0 && script.File == packageFile {
			c.Script = script.Name
		}
	}
	r.follow(c.Text, nil)
}

// IsScript reports whether the line is from package.json or deno.json, and not from a platform's own file.
func (l Line) IsScript() bool { return l.File == packageFile || strings.HasPrefix(l.File, "deno.") }

// IsShellScript reports whether the server is started by a script, whose content is unknown.
func (c *Command) IsShellScript() bool { return isShell(c.Program) || path.Ext(c.Program) == ".sh" }

// portArgumentPattern matches the usual options with which a server is given its port.
var portArgumentPattern = regexp.MustCompile(`(?:^| )(?:(?:-p|--port|--server\.port)[ =]|(?:-b|--bind|runserver)[ =]\S*:)(\d+)\b`)

// FixedPort returns the port that the command itself selects, or "".
func (c *Command) FixedPort() string {
	if m := portArgumentPattern.FindStringSubmatch(strings.Join(c.Args, " ")); m != nil {
		return m[1]
	}
	if c.Program == "uvicorn" { // it does not read $PORT
		return "8000"
	}
	return c.Variables["PORT"]
}

func isShell(program string) bool { return path.Base(program) == "sh" || path.Base(program) == "bash" }

func (r *resolver) followScript(script Line, args []word) {
	r.IsForDevelopment = r.IsForDevelopment || devScriptPattern.MatchString(script.Name)
	for _, s := range splitSteps(r.scripts.byName["pre"+script.Name].Text, r.port) {
		r.Earlier = append(r.Earlier, s.text)
	}
	r.follow(script.Text, args)
}

// follow takes the last command of a line for the server, and appends args to it.
func (r *resolver) follow(line string, args []word) {
	steps := splitSteps(line, r.port)
	r.depth++
	if len(steps) == 0 || r.depth > maxDepth {
		return
	}

	if slices.ContainsFunc(steps, func(s step) bool { return s.isBackground }) {
		r.Doubt = "it starts a program in the background"
	}

	last := steps[len(steps)-1]
	for _, s := range steps[:len(steps)-1] {
		r.addEarlier(s)
	}

	r.Server = last.text
	words := r.unwrap(slices.Concat(last.words, args))
	script, rest := r.scripts.calledBy(words)
	switch {
	case len(words) == 0:
	case script.Text != "" && r.Dir == ".":
		r.followScript(script, rest)
	case len(words) > 2 && isShell(words[0].text) && shellFlagPattern.MatchString(words[1].text):
		r.follow(words[2].text, nil)
	default:
		r.Program = words[0].text
		_, _, isUnderstood := engine.ScriptName(textsOf(words))
		if slices.Contains([]string{"npm", "pnpm", "yarn"}, r.Program) && (!isUnderstood || r.Dir != ".") {
			r.Doubt = "it may run the script of another package, whose directory you can deploy instead"
		}
		r.setArgs(r.takeJavaScriptEntry(words[1:]))
	}
}

func (r *resolver) addEarlier(s step) {
	switch name := s.words[0].text; {
	case name == "cd" && len(s.words) == 2 && !s.words[1].isComputed:
		r.Dir = path.Join(r.Dir, s.words[1].text)
	case name == "export":
		r.unwrap(s.words[1:])
	case name != "set" && name != "echo":
		r.Earlier = append(r.Earlier, s.text)
	}
}

var (
	wrappers               = strings.Fields("exec env cross-env npx bunx tini dumb-init")
	harmlessWrapperOptions = strings.Fields("-- -y --yes --no --no-install -q --quiet --bun --frozen --locked --no-sync --no-dev -g -s")
)

// unwrap takes the variables from the start of a command, and skips the programs that only start another one.
func (r *resolver) unwrap(words []word) []word {
	for len(words) > 0 {
		first := words[0]
		separator := slices.Index(words, word{text: "--"})
		switch {
		case assignmentPattern.MatchString(first.text):
			r.setVariable(first)
			words = words[1:]
		case slices.Contains(wrappers, path.Base(first.text)):
			words = r.skipOptions(words[1:])
		case len(words) > 2 && words[1].text == "run" && slices.Contains([]string{"uv", "poetry", "pipenv", "pdm"}, first.text):
			words = r.skipOptions(words[2:])
		case separator > 0 && slices.Contains([]string{"dotenv", "dotenvx"}, first.text):
			r.Unapplied = append(r.Unapplied, joinWords(words[:separator]))
			words = words[separator+1:]
		default:
			return words
		}
	}
	return nil
}

// skipOptions removes a wrapper's options from the start of words.
func (r *resolver) skipOptions(words []word) []word {
	for ; len(words) > 0 && words[0].isOption(); words = words[1:] {
		if !slices.Contains(harmlessWrapperOptions, words[0].text) {
			r.Doubt = "the option " + words[0].text + " may change what runs"
		}
	}
	return words
}

func (r *resolver) setVariable(assignment word) {
	name, value, _ := strings.Cut(assignment.text, "=")
	fallback := fallbackPattern.FindStringSubmatch(value)
	switch {
	case !assignment.isComputed:
		r.Variables[name] = value
	case fallback == nil || fallback[1] != name:
		r.Unapplied = append(r.Unapplied, assignment.text)
	case fallback[2] != "": // as with A=${A:-1}, the function's own value takes precedence
		r.Variables[name] = fallback[2]
	}
}

var (
	pythonServerPattern = regexp.MustCompile(`\b(gunicorn|uvicorn|hypercorn|daphne|granian)\b`)

	// tuningOptions are the options of those servers whose values mean nothing to a function.
	tuningOptions = strings.Fields("-w --workers --threads -t --timeout -b --bind --host -p --port --log-level --max-requests --keep-alive")
)

// setArgs applies all arguments or none, because an option without its value would change the meaning of the next one.
func (r *resolver) setArgs(args []word) {
	isPythonServer := !r.RunsJavaScript() && pythonServerPattern.MatchString(r.Server)
	for i, w := range args {
		option, _, _ := strings.Cut(w.text, "=")
		if !w.isOption() && i > 0 {
			option = args[i-1].text
		}
		if w.isComputed && !(isPythonServer && slices.Contains(tuningOptions, option)) {
			r.Unapplied = append(r.Unapplied, joinWords(args))
			return
		}
	}
	r.Args = append(r.Args, textsOf(args)...)
}

func joinWords(words []word) string { return strings.Join(textsOf(words), " ") }

func textsOf(words []word) []string {
	texts := make([]string, len(words))
	for i, w := range words {
		texts[i] = w.text
	}
	return texts
}
