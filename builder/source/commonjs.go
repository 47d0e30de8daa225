package source

import (
	"bytes"
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// esbuild wraps each CommonJS module in a function:
//
//	// lib/a.js
//	var require_a = __commonJS({
//	  "lib/a.js"(exports, module) {
//	    …
//	  }
//	});
//
// This file connects the wrappers to the module system of js/node/internal/commonjs.ts, and marks the modules that
// sloppy.go runs in non-strict mode. It changes only lines without any code of the program, so the source map stays valid.

// The modules that give a Node.js program its module system, in the order of their evaluation.
const (
	commonJSModule        = "js/node/internal/commonjs.ts"
	computedRequireModule = "js/node/internal/require.ts"
)

// defineHelper collects the modules for commonJSModule, which esbuild places after all of them.
const defineHelper = `function perigeeDefine(definition) { const entry = { definition }; (perigeeDefine.all ??= []).push(entry); return () => entry.load(); }
`

const wrapperEnd = "});\n"

var wrapperHeadPattern = regexp.MustCompile(`^(var [\w$]+ = )(__commonJS\d*)\(\{\n  (".*")\(([\w$, ]*)\) \{\n`)

// wrapper is the place of a CommonJS module in a script.
type wrapper struct {
	file       string
	start, end int
}

// findWrappers locates the CommonJS modules of the project and its packages. sizes has the length of each module's code.
func findWrappers(script []byte, sizes map[string]int) (found []wrapper) {
	const comment = "\n// "
	for at := 0; ; {
		i := bytes.Index(script[at:], []byte(comment))
		if i < 0 {
			return found
		}
		at += i + len(comment)
		file, rest, _ := bytes.Cut(script[at:], []byte("\n"))
		size := sizes[string(file)]
		if size == 0 || size > len(rest) || bytes.ContainsRune(file, ':') {
			continue
		}
		if code := rest[:size]; wrapperHeadPattern.Match(code) && bytes.HasSuffix(code, []byte(wrapperEnd)) {
			start := at + len(file) + 1
			found, at = append(found, wrapper{string(file), start, start + size}), start+size-1
		}
	}
}

// linkCommonJS gives the CommonJS modules of a script the semantics that they have on the project's platform.
func (p *resolver) linkCommonJS(script []byte, sizes map[string]int) []byte {
	declared := topLevelNames(script)
	var out []byte
	done := 0
	for _, w := range findWrappers(script, sizes) {
		head := wrapperHeadPattern.FindSubmatch(script[w.start:w.end])
		declaration, helper, key, parameters := head[1], string(head[2]), head[3], string(head[4])
		body := script[w.start+len(head[0]) : w.end-len(wrapperEnd)]
		if p.preferNodePackageBuilds {
			helper = "perigeeDefine"
			if declared["__require"] && containsWord(body, "__require") {
				parameters = withOwnRequire(parameters)
			}
		}
		before, after := "", ""
		if p.allowsSloppyMode() && isSloppy(w.file, body) {
			before, after = sloppyMarks(key, referencedNames(body, declared))
		}
		out = fmt.Appendf(out, "%s%s%s(%s{\n  %s(%s) {\n%s}%s);\n", script[done:w.start], declaration, helper, before, key, parameters, body, after)
		done = w.end
	}
	out = append(out, script[done:]...)
	if p.preferNodePackageBuilds {
		out = append(out, defineHelper...)
	}
	return completeGlobLookup(out)
}

// withOwnRequire adds a third parameter to a wrapper. It hides esbuild's __require, which stands for every use of require
// other than a call with a literal name.
func withOwnRequire(parameters string) string {
	exports, module, _ := strings.Cut(parameters, ", ")
	return cmp.Or(exports, "perigeeExports") + ", " + cmp.Or(module, "perigeeModule") + ", __require"
}

var leadingDirectivesPattern = regexp.MustCompile(`^(?: *"[^"\n]*";\n)*`)

// isSloppy reports whether Node.js runs a CommonJS module in non-strict mode.
func isSloppy(file string, body []byte) bool {
	return slices.Contains([]string{"", ".js", ".cjs"}, path.Ext(file)) &&
		!bytes.Contains(leadingDirectivesPattern.Find(body), []byte(`"use strict"`))
}

// completeGlobLookup lets require('./stores/' + name) omit the extension. esbuild bundles all files that match such a
// call, but finds them only by their full names.
func completeGlobLookup(script []byte) []byte {
	return globHelperPattern.ReplaceAll(script, []byte(`${1}["", ".js", ".json", ".ts", "/index.js", "/index.ts"].map((suffix) => $2[$3 + suffix]).find(Boolean);${4}`+
		`throw Object.assign(new Error("Cannot find module '" + $3 + "'"), { code: "MODULE_NOT_FOUND" });`))
}

var globHelperPattern = regexp.MustCompile(`(var __glob = .*\n  var \w+ = )(\w+)\[(\w+)\];(\n.*\n  )throw new Error\("Module not found in bundle: " \+ \w+\);`)

var (
	topLevelDeclarationPattern = regexp.MustCompile(`^(?:var|import|(?:async )?function\*?) ([\w$]+(?:, [\w$]+)*)`)
	identifierPattern          = regexp.MustCompile(`[\w$]+`)
)

// topLevelNames lists the names in a script's unindented declarations. Text in a template literal may add false ones.
func topLevelNames(script []byte) map[string]bool {
	names := map[string]bool{}
	for line := range bytes.Lines(script) {
		if line[0] == ' ' {
			continue
		}
		if m := topLevelDeclarationPattern.FindSubmatch(line); m != nil {
			for name := range strings.SplitSeq(string(m[1]), ", ") {
				names[name] = true
			}
		}
	}
	return names
}

// referencedNames returns the declared names that occur in code other than as a property.
func referencedNames(code []byte, declared map[string]bool) (names []string) {
	seen := map[string]bool{}
	for _, at := range identifierPattern.FindAllIndex(code, -1) {
		name := code[at[0]:at[1]]
		if declared[string(name)] && !seen[string(name)] && mayBeVariable(code[:at[0]], code[at[1]:]) && isBindingName(string(name)) {
			names, seen[string(name)] = append(names, string(name)), true
		}
	}
	return names
}

var reservedWords = strings.Fields(`arguments await break case catch class const continue debugger default delete do else enum eval
	export extends false finally for function if implements import in instanceof interface let new null package private protected
	public return static super switch this throw true try typeof var void while with yield`)

func isBindingName(name string) bool {
	return (name[0] < '0' || name[0] > '9') && !slices.Contains(reservedWords, name)
}
