package source

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// asyncContextModuleMarker starts the module that carries the context of AsyncLocalStorage through
// Promise.prototype.then.
const asyncContextModuleMarker = "// " + embeddedNamespace + ":js/web/async-promises.ts\n"

// envImportPattern matches the only import statements that remain in a bundled script, whose first line is never one. With ^
// in place of the line break, the pattern would have no literal prefix, and a search would take a hundred times as long.
var envImportPattern = regexp.MustCompile(`(?m)\nimport [\w$]+ from "\./env\.js";$`)

// asyncReturnPattern matches the place where esbuild's helper resolves the promise of an async function.
var asyncReturnPattern = regexp.MustCompile(`(var step\d* = \(x\d*\) => x\d*\.done \? resolve\d*\()(x\d*\.value)`)

// esbuild's helper for async generators repeats return() after each await, which ends a finally block. Only a yield* that has
// itself received the return() needs that.
var (
	generatorResumePattern = regexp.MustCompile(`(resume\d*\(k\d* === "return")( \? k\d* : "next", (v\d*\[1\]))`)
	delegatedAwaitPattern  = regexp.MustCompile(`(var x\d* = obj\d*\[(k\d*)\]\(v\d*\);\s+if \(!\(x\d* instanceof Object\)\)[^;]+;\s+resolve\d*\(x\d*\);\s+\}\), )1\)`)
)

// emptyAsyncFuncPattern matches an empty async function in parentheses. Packages use those to obtain the prototypes of
// async functions and generators, so they must not be lowered. A placeholder identifier encodes each one's signature.
var (
	emptyAsyncFuncPattern        = regexp.MustCompile(`\((async (?:function\*? ?[\w$]*\(\)|\(\) =>)) \{(\n *)\}`)
	emptyAsyncPlaceholderPattern = regexp.MustCompile(`perigeeEmptyAsync_([0-9a-f]+)`)
)

func maskEmptyAsyncFunc(match []byte) []byte {
	m := emptyAsyncFuncPattern.FindSubmatch(match)
	return fmt.Appendf(nil, "(perigeeEmptyAsync_%x%s ", m[1], m[2])
}

func unmaskEmptyAsyncFunc(match []byte) []byte {
	head, _ := hex.DecodeString(string(emptyAsyncPlaceholderPattern.FindSubmatch(match)[1]))
	return fmt.Appendf(nil, "(%s {})", head)
}

// loweredClassPattern matches the first line of a class whose async methods use super. esbuild gives it an inner name,
// which would replace that of its variable. Frameworks such as agents find objects by the name of their class.
var loweredClassPattern = regexp.MustCompile(`^ *(?:(?:var|let|const) )?([\w$]+) += class (_this\d*) (?:extends [\w$.]+(?:\([^{}\x60]*\))? )?\{$`)

func restoreLoweredClassNames(code []byte) []byte {
	lines := bytes.Split(code, []byte("\n"))
	for i, line := range lines {
		if !bytes.Contains(line, []byte(" = class _this")) {
			continue
		}
		if m := loweredClassPattern.FindSubmatch(line); m != nil {
			lines[i] = renameClass(line, string(m[2]), string(m[1]))
		}
	}
	return bytes.Join(lines, []byte("\n"))
}

func needsLowering(script []byte) bool {
	return bytes.Contains(script, []byte(asyncContextModuleMarker))
}

// lowerAwait rewrites the async functions of a script that uses AsyncLocalStorage into calls of then, because the
// engine's await cannot be observed. It returns other scripts unchanged. esbuild cannot lower a top-level await, so the
// whole script becomes the body of one async function.
func lowerAwait(script, sourceMap []byte, masks *nameMasks) (_, _ []byte, err error) {
	if !needsLowering(script) {
		return script, sourceMap, nil
	}
	script = emptyAsyncFuncPattern.ReplaceAllFunc(script, maskEmptyAsyncFunc)
	imports := bytes.Join(envImportPattern.FindAll(script, -1), nil)
	// The prefix shares its line with a helper or a comment, so the positions of the program's code stay valid.
	// With an assignment instead of push, the engine would put the name of the variable into every stack frame.
	wrapped := fmt.Sprintf("var perigeeStarted = []; perigeeStarted.push((async () => {%s\n})());\n%s\n//# sourceMappingURL=data:application/json;base64,%s\n",
		envImportPattern.ReplaceAll(script, []byte("\n")), imports, base64.StdEncoding.EncodeToString(sourceMap))
	r := esbuild.Transform(wrapped, esbuild.TransformOptions{
		Target:         esbuild.ES2022,
		Supported:      map[string]bool{"async-await": false},
		Sourcemap:      esbuild.SourceMapExternal,
		SourcesContent: esbuild.SourcesContentExclude,
		LogLevel:       esbuild.LogLevelSilent,
	})
	if len(r.Errors) > 0 {
		return nil, nil, errors.New(formatMessages(r.Errors, esbuild.ErrorMessage))
	}
	masks.remove(r.Code)
	code := asyncReturnPattern.ReplaceAll(restoreLoweredClassNames(r.Code), []byte("${1}perigeeBindThenable($2)"))
	code = delegatedAwaitPattern.ReplaceAll(code, []byte(`${1}$2 === "return" ? 1 : 2)`))
	code = generatorResumePattern.ReplaceAll(code, []byte("$1 && $3 === 1$2"))
	code = emptyAsyncPlaceholderPattern.ReplaceAllFunc(code, unmaskEmptyAsyncFunc)
	return append(code, "await perigeeStarted[0];\n"...), r.Map, nil
}

// promiseLibrariesModule defines the functions that promiseLibraryEdits insert. A program with a Workflow has it.
const promiseLibrariesModule = "js/workflows/libraries.ts"

// promiseLibraryEdits find where a package takes a function to call it later. They leave the project's own files alone,
// whose templates may hold such code for browsers. restoreNames may have put a $ and spaces after a name.
var promiseLibraryEdits = []struct {
	path, marker string // a module's path and text must contain these
	pattern      *regexp.Regexp
	replacement  string
}{
	{"node_modules/", ".prototype.then = ", regexp.MustCompile(`(?m)^( *)([\w$]+ *\.prototype)\.then = `), "${1}perigeeBindThen($2).then = "},
	{"node_modules/p-limit/", "enqueue", regexp.MustCompile(`\b(enqueue[\d$]* *)\(([\w$]+) *, resolve`), "$1(perigeeBindJob($2), resolve"},
	{"node_modules/p-queue/", "async add(", regexp.MustCompile(`async add\(([\w$]+) *, options[\d$]* *= \{\}\) \{`), "$0 $1 = perigeeBindJob($1);"},
}

// bindPromiseLibraries makes packages call each such function in the async context in which they have taken it.
func bindPromiseLibraries(script []byte) []byte {
	moduleStart := []byte("\n// ")
	modules := bytes.Split(script, moduleStart)
	for i, module := range modules {
		path, _, _ := bytes.Cut(module, []byte("\n"))
		for _, edit := range promiseLibraryEdits {
			if bytes.Contains(path, []byte(edit.path)) && bytes.Contains(module, []byte(edit.marker)) {
				modules[i] = edit.pattern.ReplaceAll(modules[i], []byte(edit.replacement))
			}
		}
	}
	return bytes.Join(modules, moduleStart)
}
