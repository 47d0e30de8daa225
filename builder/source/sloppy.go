package source

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// The engine runs a program as an ES module, so all of it would be in strict mode. Only an indirect eval leaves that mode.
// The bundler therefore moves the CommonJS modules without "use strict" into one script, which the program evaluates
// first. Each keeps its line numbers there, so one source map serves both scripts. A moved module receives the bundle's
// variables that it uses as arguments when it is loaded. Those are helpers and other modules' loaders, which never change.

const (
	sloppyBegin = "perigeeSloppyBegin(["
	sloppyEnd   = ", perigeeSloppyEnd)"

	// The engine would compile each function of an evaluated script on its first call, and thus again in every request.
	// After an asm.js directive, its parser compiles the rest of the script at once.
	compileEagerly = `(function () { "use asm"; });`
)

// sloppyMarks returns the code to put around a wrapper's object literal. As expressions, the marks survive lowerAwait.
func sloppyMarks(key []byte, names []string) (before, after string) {
	return fmt.Sprintf("%s%s], %s, ", sloppyBegin, strings.Join(names, ", "), key), sloppyEnd
}

var (
	sloppyArgumentsPattern = regexp.MustCompile(`^([^\]]*)\], (".*"), \{\n`)
	loweringHelperPattern  = regexp.MustCompile(`(?m)^var (__[\w$]+) = `)
)

// extractSloppyModules removes the marked modules from a script. It returns a line to put in front of the script, or "".
// firstLine is the number of lines that will precede that line.
func extractSloppyModules(script []byte, firstLine int) (prelude string, rest []byte, err error) {
	helpers := map[string]bool{}
	if head, _, isLowered := bytes.Cut(script, []byte("\nvar perigeeStarted = ")); isLowered {
		for _, m := range loweringHelperPattern.FindAllSubmatch(head, -1) {
			helpers[string(m[1])] = true
		}
	}
	moved := []byte(compileEagerly + "[" + strings.Repeat("\n", firstLine+1))
	count := 0
	for ; ; count++ {
		before, marked, found := bytes.Cut(script, []byte(sloppyBegin))
		rest = append(rest, before...)
		if !found {
			break
		}
		marked, script, found = bytes.Cut(marked, []byte(sloppyEnd))
		m := sloppyArgumentsPattern.FindSubmatch(marked)
		if !found || m == nil {
			return "", nil, fmt.Errorf("the program contains the reserved text %q: rename it", sloppyBegin)
		}
		body := marked[len(m[0]):]
		names := append(identifierPattern.FindAllString(string(m[1]), -1), referencedNames(body, helpers)...)
		names = slices.Compact(slices.Sorted(slices.Values(names)))
		values := make([]string, len(names))
		for i, name := range names {
			values[i] = fmt.Sprintf(`typeof %s == "undefined" ? void 0 : %[1]s`, name) // see topLevelNames
			if strings.HasPrefix(name, "globRequire") || strings.HasPrefix(name, "globImport") {
				values[i] = fmt.Sprintf("(path) => %s(path)", name) // the module itself initializes this one
			}
		}
		moved = fmt.Appendf(moved, "%s(%s) => ({%s%s),", lineBreaksOf(before), strings.Join(names, ", "), lineBreaksOf(m[0]), unmaskSloppySyntax(body))
		rest = fmt.Appendf(rest, "{ get %s() { return perigeeSloppy[%d](%s)[%[1]s]; } }%[4]s", m[2], count, strings.Join(values, ", "), lineBreaksOf(marked))
	}
	if bytes.Contains(rest, []byte(sloppyMask)) || slices.ContainsFunc(strictWords, func(word string) bool { return containsWord(rest, maskedWord(word)) }) {
		return "", nil, errors.New("an ES module has a with statement, deletes a variable or declares a reserved word such as package: strict mode does not allow that")
	}
	if count == 0 {
		return "", rest, nil
	}
	return fmt.Sprintf("var perigeeSloppy = (0, eval)(%s);\n", quoteJS(string(moved)+"]\n//# sourceURL="+scriptName)), rest, nil
}

func lineBreaksOf(text []byte) []byte {
	return bytes.Repeat([]byte("\n"), bytes.Count(text, []byte("\n")))
}

// sloppyMask hides `with (object)` and `delete variable` from esbuild, which rejects them when it writes an ES module. Being
// a direct eval, it also stops esbuild from renaming the variables that such a statement looks up by name.
const sloppyMask = `eval("perigeeSloppy"), `

var sloppySyntaxPattern = regexp.MustCompile(`(?m)(^|[^.\w$])(with\s*\(|delete[ (]+[\w$]+ *([,;)}\]]|$)|(` + strings.Join(strictWords, "|") + `)\s*[=,;)])`)

// strictWords are the names that only non-strict code may declare. Their mask has a dollar sign as the first letter.
var strictWords = []string{"implements", "interface", "package", "private", "protected", "public", "static"}

func maskedWord(word string) string { return "$" + word[1:] }

// maskSloppySyntax rewrites the statements of a CommonJS module that only non-strict mode allows. It adds no lines.
func maskSloppySyntax(text string) string {
	if strictDirective(text) != "" || !mayHaveSloppySyntax(text) {
		return text
	}
	// esbuild tells statements from comments and strings, and reports them in order.
	problems := esbuild.Transform(text, esbuild.TransformOptions{Format: esbuild.FormatESModule, LogLevel: esbuild.LogLevelSilent}).Errors
	for _, word := range strictWords {
		if slices.ContainsFunc(problems, func(m esbuild.Message) bool {
			return strings.HasPrefix(m.Text, `"`+word+`" is a reserved word and cannot be used with the "esm"`)
		}) {
			// A word in a string is restored too, but the paths of imports must stay readable.
			text = regexp.MustCompile(`(^|[^\w$'"/-])`+word+`\b`).ReplaceAllString(text, "${1}$"+maskedWord(word))
		}
	}
	lines := strings.SplitAfter(text, "\n")
	for _, m := range slices.Backward(problems) {
		at := m.Location
		if !strings.Contains(m.Text, `"esm" output format`) || at == nil || at.Line > len(lines) || at.Column+at.Length > len(lines[at.Line-1]) {
			continue
		}
		line := lines[at.Line-1]
		before, word, after := line[:at.Column], line[at.Column:at.Column+at.Length], line[at.Column+at.Length:]
		if object, ok := strings.CutPrefix(strings.TrimLeft(after, " \t"), "("); ok && word == "with" {
			lines[at.Line-1] = before + "while (" + sloppyMask + object
		} else if strings.HasPrefix(m.Text, "Delete of a bare identifier") {
			lines[at.Line-1] = before + "(" + sloppyMask + word + ")" + after
		}
	}
	return strings.Join(lines, "")
}

// mayHaveSloppySyntax applies sloppySyntaxPattern only around its keywords, because it is too slow for whole packages.
func mayHaveSloppySyntax(text string) bool {
	const maxMatchBytes = 60
	for _, word := range append([]string{"with", "delete"}, strictWords...) {
		for at := 0; ; at += len(word) {
			i := strings.Index(text[at:], word)
			if i < 0 {
				break
			}
			at += i
			if sloppySyntaxPattern.MatchString(text[max(0, at-1):min(len(text), at+maxMatchBytes)]) {
				return true
			}
		}
	}
	return false
}

// unmaskSloppySyntax reverses maskSloppySyntax without moving any code.
func unmaskSloppySyntax(code []byte) []byte {
	for _, word := range strictWords {
		code = bytes.ReplaceAll(code, []byte(maskedWord(word)), []byte(word))
	}
	blank := strings.Repeat(" ", len(sloppyMask))
	code = bytes.ReplaceAll(code, []byte("while ("+sloppyMask), []byte("with  ("+blank))
	return bytes.ReplaceAll(code, []byte("("+sloppyMask), []byte("("+blank))
}

var useStrictPattern = regexp.MustCompile(`^(?:\s|(?:#!|//).*\n|/\*(?:[^*]|\*+[^*/])*\*+/)*['"]use strict['"]`)

// strictDirective returns the directive that code in front of a module's text must start with, or "".
func strictDirective(text string) string {
	if useStrictPattern.MatchString(text) {
		return `"use strict";`
	}
	return ""
}
