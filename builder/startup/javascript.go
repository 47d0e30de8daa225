package startup

import (
	"path"
	"slices"
	"strings"
)

var javaScriptRunners = []string{"node", "nodemon", "tsx", "ts-node", "ts-node-dev", "deno", "bun"}

var (
	preloadOptions = strings.Fields("-r --require --import --preload")

	// valueOptions take the next word, unless they have a value after "=".
	valueOptions = append(strings.Fields("--loader --experimental-loader --env-file --env-file-if-exists -C --conditions --title "+
		"--watch-path --disable-warning -P --project --tsconfig -c --config --import-map --port --host"), preloadOptions...)
	nodemonValueOptions = strings.Fields("-w --watch -e --ext -i --ignore -d --delay --signal")

	// harmlessOptions are the prefixes of options that concern only the process, its permissions or the compiler.
	harmlessOptions = strings.Fields("--watch --hot --inspect --max --optimize --gc --trace --no-warnings --no-deprecation --disable-warning " +
		"--enable-source-maps --experimental --harmony --es-module --title --allow- -A -E -N -R -S -W --unstable --port --host " +
		"--transpile-only -T --esm --files --respawn -P --project --tsconfig --bun --smol")

	// compilerHooks are the packages whose work the bundler does.
	compilerHooks = strings.Fields("ts-node tsx tsconfig-paths esm esbuild-register @babel/register @swc-node/register @swc/register sucrase source-map-support")
)

// RunsJavaScript reports whether the server's program is a JavaScript runtime.
func (c *Command) RunsJavaScript() bool {
	return slices.Contains(javaScriptRunners, path.Base(c.Program))
}

// takeJavaScriptEntry reads the options and the file that follow a runtime's name. It returns the remaining arguments.
func (r *resolver) takeJavaScriptEntry(args []word) []word {
	isExec := func(w word) bool { return w.text == "--exec" || w.text == "-x" }
	if !r.RunsJavaScript() || (r.Program == "nodemon" && slices.ContainsFunc(args, isExec)) {
		return args
	}

	for _, s := range splitSteps(r.Variables["NODE_OPTIONS"], r.port) {
		r.takeOptions(s.words)
	}
	delete(r.Variables, "NODE_OPTIONS")

	args = r.takeOptions(args)
	hasSubcommands := slices.Contains([]string{"deno", "bun", "tsx"}, r.Program)
	if hasSubcommands && len(args) > 0 && slices.Contains([]string{"run", "serve", "watch"}, args[0].text) {
		args = r.takeOptions(args[1:])
	}
	if len(args) == 0 || args[0].isComputed {
		return args
	}

	r.Entry = path.Join(r.Dir, args[0].text)
	if r.Entry == "." {
		r.Entry = path.Clean(r.scripts.main)
	}
	if r.Program == "nodemon" { // its own options may also follow the file
		return r.takeNodemonOptions(args[1:])
	}
	return args[1:]
}

// takeOptions reads the options at the start of words, and returns the rest.
func (r *resolver) takeOptions(words []word) []word {
	for words = r.takeNodemonOptions(words); len(words) > 0 && words[0].isOption(); words = r.takeNodemonOptions(words) {
		option := words[:1]
		name, value, hasValue := strings.Cut(words[0].text, "=")
		if !hasValue && len(words) > 1 && slices.Contains(valueOptions, name) {
			option, value = words[:2], words[1].text
		}
		words = words[len(option):]

		isPreload, isLoader := slices.Contains(preloadOptions, name), strings.HasSuffix(name, "loader")
		isHarmless := slices.ContainsFunc(harmlessOptions, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
		switch {
		case (isPreload || isLoader) && isCompilerHook(value):
		case isPreload && !option[len(option)-1].isComputed:
			r.Preloads = append(r.Preloads, r.importPath(value))
		case isLoader || !isHarmless:
			r.Unapplied = append(r.Unapplied, joinWords(option))
		}
	}
	return words
}

func (r *resolver) takeNodemonOptions(words []word) []word {
	for r.Program == "nodemon" && len(words) > 1 && slices.Contains(nodemonValueOptions, words[0].text) {
		words = words[2:]
	}
	return words
}

func isCompilerHook(module string) bool {
	return slices.ContainsFunc(compilerHooks, func(name string) bool { return module == name || strings.HasPrefix(module, name+"/") })
}

// importPath makes the path of a file relative to the project. It leaves the name of a package as it is.
func (r *resolver) importPath(module string) string {
	if strings.HasPrefix(module, ".") {
		return "./" + path.Join(r.Dir, module)
	}
	return module
}
