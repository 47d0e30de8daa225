package pyproject

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/startup"
)

// servers are the programs whose place a function takes.
var servers = strings.Fields("gunicorn uvicorn hypercorn daphne granian waitress-serve waitress flask fastapi")

// serverOf returns the program of a command, also if it is run as a module, and its arguments.
func serverOf(c *startup.Command) (program string, args []string) {
	program, args = path.Base(c.Program), c.Args
	if !strings.HasPrefix(program, "python") || len(args) == 0 {
		return program, args
	}
	for len(args) > 1 && strings.HasPrefix(args[0], "-") {
		args = args[1:]
	}
	return args[0], args[1:]
}

// IsServerCommand reports whether a command starts a WSGI or ASGI server.
func IsServerCommand(c *startup.Command) bool {
	program, args := serverOf(c)
	return slices.Contains(servers, program) || (path.Base(program) == "manage.py" && slices.Contains(args, "runserver"))
}

// StartedApp returns the file and the attribute of the application that a command serves, or an empty file.
func StartedApp(dir string, c *startup.Command) (file, attribute string) {
	program, args := serverOf(c)
	base := c.Dir
	var references []string
	switch {
	case slices.Contains(servers, program):
		references, base = appReferences(args, base)
	case path.Ext(program) == ".py" && fileMatches(entryPointNamePattern, filepath.Join(dir, base), program):
		references = []string{program}
	}

	for _, reference := range references {
		file, attribute, err := Resolve(filepath.Join(dir, base), reference)
		if err != nil {
			continue
		}
		if attribute != "" && (slices.Contains(args, "--factory") || slices.Contains(args, "--call")) {
			attribute += "()"
		}
		return path.Join(base, file), attribute
	}
	return "", ""
}

// appReferences returns the arguments of a server that may name its application, and the directory that they are relative to.
func appReferences(args []string, dir string) (references []string, _ string) {
	previous := ""
	for _, arg := range args {
		option, value := previous, arg
		if name, text, ok := strings.Cut(arg, "="); ok && strings.HasPrefix(name, "--") {
			option, value = name, text
		}
		previous = arg

		switch {
		case slices.Contains([]string{"--chdir", "--app-dir", "--pythonpath"}, option):
			dir = path.Join(dir, value)
		case option == "-c" || option == "--config":
		case option == "--app" || IsReference(value):
			references = slices.Insert(references, 0, value)
		case strings.Contains(value, ".") && !strings.HasPrefix(value, "-"): // such as shop.wsgi or main.py
			references = append(references, value)
		}
	}
	return references, dir
}

// appOptions are the options of servers that can change what an application does. The others concern sockets, processes and logs.
var appOptions = strings.Fields("-c --config -e --env --env-file --root-path --url-prefix --header")

// UnappliedOptions returns the parts of a command that a function lacks.
func UnappliedOptions(c *startup.Command) (options []string) {
	_, args := serverOf(c)
	if !IsServerCommand(c) && len(args) > 0 {
		return []string{strings.Join(args, " ")}
	}

	for i, arg := range args {
		name, _, hasValue := strings.Cut(arg, "=")
		if !slices.Contains(appOptions, name) {
			continue
		}
		if !hasValue && i+1 < len(args) {
			arg += " " + args[i+1]
		}
		options = append(options, arg)
	}
	return options
}

// psycopg2SourcePattern matches the requirement psycopg2, whose wheels for Linux have the name psycopg2-binary.
var psycopg2SourcePattern = regexp.MustCompile(`(?m)^(name = ")?psycopg2([^-\w]|$)`)

// LinuxInstallCommand returns a shell command that installs a project's dependencies and one more package, which may be "",
// in the directory packages, for a series of Python on amd64. It returns "" if the project declares them in no known file.
//
// pip cannot do this: for another platform it refuses every package without a wheel, and it evaluates markers for the
// machine on which it runs.
func LinuxInstallCommand(dir, series, extra string) string {
	const export = "uv export -q --frozen --no-dev --no-hashes --no-emit-project"
	install := "uv pip install -q --target packages --python-version " + series + " --python-platform x86_64-manylinux_2_28 -r "

	var command string
	switch {
	case fileMatches(psycopg2SourcePattern, dir, requirementsFile):
		command = "echo psycopg2 | " + install + requirementsFile + " --excludes - psycopg2-binary"
	case exists(dir, requirementsFile):
		command = install + requirementsFile
	case fileMatches(psycopg2SourcePattern, dir, "uv.lock"):
		command = export + " --no-emit-package psycopg2 | " + install + "- psycopg2-binary"
	case exists(dir, "uv.lock"):
		command = export + " | " + install + "-"
	case exists(dir, pyprojectFile):
		command = install + pyprojectFile
	default:
		return ""
	}
	return strings.TrimSpace(command + " " + extra)
}
