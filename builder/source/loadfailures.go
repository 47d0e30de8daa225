package source

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// loadFailuresModule is in the WebAssembly bundle of a program that runs only its Durable Objects there.
const loadFailuresModule = "js/runtime/load-failures.ts"

// These patterns rely on esbuild's format: only top-level statements and their closing brackets are unindented, and each
// top-level variable or class has a var statement of its own.
var (
	unindentedPattern  = regexp.MustCompile(`(?m)^[^\s})\]]`)
	declarationPattern = regexp.MustCompile(`^(?:var|(?:async )?function\*?) ([\w$]+)`)
	unpackingPattern   = regexp.MustCompile(`^var ([{\[][\w$\s,:.{}\[\]]*) = `)
	unpackedPattern    = regexp.MustCompile(`([\w$]+)\s*[,}\]]`)
	unbracedDoPattern  = regexp.MustCompile(`(?m)^(?:\S.* )?do$`)
	subjectPattern     = regexp.MustCompile(`^(?:await |\(0, )*([\w$]+)(?:\(\s*([\w$]+)[,)])?`)

	// unguardedPattern matches the statements that cannot fail, or whose names a block would hide.
	unguardedPattern = regexp.MustCompile(`^(?:/[/*]|globalThis\.perigeeLoading|(?:async function|function|class|let|const|import|export)[ *]|var [\w$]+;)`)
	// lazyModulePattern matches a module that runs only when another one loads it.
	lazyModulePattern = regexp.MustCompile(`^var [\w$]+ = (?:__commonJS|__esm|perigeeDefine)\(`)
)

// deferLoadFailures lets a script go on loading after an error in top-level code. The names that the error affects get a value
// whose every use throws. In a package, those are all names of the file. The project's own files may hold the objects too, so
// there it is only what the statement declares, or its subjects. No line moves.
func (p *Program) deferLoadFailures(script []byte) []byte {
	statements := topLevelStatements(string(script))
	isDeclared := map[string]bool{}
	for _, statement := range statements {
		for _, name := range declaredNames(statement) {
			isDeclared[name] = true
		}
	}

	var file string
	var namesOfFile []string
	var mayFail bool // the file has a guarded statement

	// The guards need the globals of loadFailuresModule. Before it, esbuild only declares lazy modules and their exports.
	var canGuard bool
	for i, statement := range statements {
		if next, ok := p.moduleOfComment(statement); ok {
			if mayFail && inNodeModules("/"+file) && len(namesOfFile) > 0 {
				replaceAll := fmt.Sprintf("if (perigeePlaceholders.has(%s)) %sperigeePlaceholders.get(%[1]s);", quoteJS(file), assignments(namesOfFile))
				statements[i-1] = appendToLastLine(statements[i-1], replaceAll)
			}
			file, namesOfFile, mayFail = next, nil, false
			canGuard = canGuard || file == embeddedNamespace+":"+loadFailuresModule
		}
		isRuntime := strings.Contains(file, ":")
		if !canGuard || isRuntime || lazyModulePattern.MatchString(statement) {
			continue
		}

		affected := declaredNames(statement)
		namesOfFile = append(namesOfFile, affected...)
		affected = append(affected, subjects(statement, isDeclared)...)

		canContain := len(affected) > 0 || inNodeModules("/"+file)
		if canContain && !unguardedPattern.MatchString(statement) {
			mayFail = true
			statements[i] = "try{" + appendToLastLine(statement, "}catch(perigeeError){"+assignments(affected)+"perigeeDeferFailure(perigeeError)}")
		}
	}
	return []byte(strings.Join(statements, ""))
}

// moduleOfComment returns the module whose code follows a comment.
func (p *Program) moduleOfComment(statement string) (string, bool) {
	name, isComment := strings.CutPrefix(strings.TrimSpace(statement), "// ")
	return name, isComment && (p.moduleSizes[name] > 0 || name == entryModuleName)
}

// topLevelStatements splits a bundled script into statements and comments, each with the line breaks that follow it.
func topLevelStatements(script string) (statements []string) {
	start := 0
	for _, m := range outsideLiterals(script, esbuild.LoaderJS, unindentedPattern.FindAllStringIndex(script, -1)) {
		if current := script[start:m[0]]; isCompleteBefore(strings.TrimSpace(current), script[m[0]:]) {
			statements, start = append(statements, current), m[0]
		}
	}
	return append(statements, script[start:])
}

func isCompleteBefore(statement, rest string) bool {
	switch {
	case strings.HasPrefix(statement, "//"):
		return true
	case strings.HasPrefix(rest, "else ") || strings.HasPrefix(rest, "else\n"):
		return false
	case strings.HasPrefix(rest, "while (") && unbracedDoPattern.MatchString(statement):
		return false
	}
	return strings.HasSuffix(statement, ";") || strings.HasSuffix(statement, "}")
}

func declaredNames(statement string) (names []string) {
	if m := declarationPattern.FindStringSubmatch(statement); m != nil {
		return m[1:]
	}
	if m := unpackingPattern.FindStringSubmatch(statement); m != nil {
		for _, name := range unpackedPattern.FindAllStringSubmatch(m[1], -1) {
			names = append(names, name[1])
		}
	}
	return names
}

// subjects returns the variables that an expression may leave half changed: app in app.use(…), and also in protect(app, …).
func subjects(statement string, isDeclared map[string]bool) []string {
	m := subjectPattern.FindStringSubmatch(statement)
	if m == nil || !isDeclared[m[1]] {
		return nil
	}
	return slices.DeleteFunc(m[1:], func(name string) bool { return !isDeclared[name] })
}

// assignments returns "a = b = " for the names a and b.
func assignments(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return strings.Join(names, " = ") + " = "
}

func appendToLastLine(statement, code string) string {
	text := strings.TrimRight(statement, "\n")
	return text + code + statement[len(text):]
}
