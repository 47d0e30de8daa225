package source

import (
	"bytes"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/perigee-edge/perigee/runtime/lang"
)

// providesDirective marks an embedded module as optional. A module with the line
//
//	//perigee:provides unref hasRef
//
// is evaluated after the runtime and before the program, but only if the program contains one of those words.
//
// The search cannot see templates, configuration or computed names. It is therefore only for a module that would harm
// other programs, and whose absence causes an exception instead of a wrong result. All other APIs belong in
// globalsModule.
const providesDirective = "//perigee:provides "

// globalsModule installs the APIs that every program gets.
const globalsModule = "js/globals.ts"

// optionalModules maps the path of each optional module to its words.
var optionalModules = sync.OnceValue(func() map[string][]string {
	modules := map[string][]string{}
	_ = fs.WalkDir(lang.JavaScript, "js", func(file string, _ fs.DirEntry, _ error) error { // embedded files are always readable
		text, _ := lang.JavaScript.ReadFile(file)
		for line := range strings.Lines(string(text)) {
			if words, ok := strings.CutPrefix(line, providesDirective); ok {
				modules[file] = append(modules[file], strings.Fields(words)...)
			}
		}
		return nil
	})
	return modules
})

// processHandlerModule is also needed for Deno.serve, which the old standard library exports as serve.
const processHandlerModule = "js/runtime/process-handler.ts"

// neededModules adds the optional modules that a bundled script refers to, and returns the sorted list.
func (p *Program) neededModules(script []byte, included []string, o Options) []string {
	text := programText(script)
	mentioned := func(word string) bool { return containsWord(text, word) }
	needed := slices.Clone(included)
	for file, words := range optionalModules() {
		if !slices.Contains(needed, file) && slices.ContainsFunc(words, mentioned) {
			needed = append(needed, file)
		}
	}
	if !slices.Contains(needed, denoWithoutKVModule) && testsForDenoKV(script) {
		needed = append(needed, denoWithoutKVModule)
	}
	if !slices.Contains(needed, processHandlerModule) && bytes.Contains(script, []byte(embeddedNamespace+":js/platform/deno.ts\n")) && mentioned("serve") {
		needed = append(needed, processHandlerModule)
	}
	if !slices.Contains(needed, eventTrackingModule) && p.sharesDatabase(o) && hasConnectionState(text) {
		needed = append(needed, eventTrackingModule)
	}
	sortModules(needed)
	return needed
}

// sortModules puts optional modules in the order of their evaluation. The Web APIs come first, because other modules
// capture timers and promise methods while they are evaluated.
func sortModules(modules []string) {
	key := func(file string) string { return strings.TrimPrefix(file, "js/web") }
	slices.SortFunc(modules, func(a, b string) int { return strings.Compare(key(a), key(b)) })
}

// ownModulePattern matches the path of a module that Perigee embeds or generates, by its esbuild namespace.
var ownModulePattern = regexp.MustCompile(`^(perigee[\w-]*|require|import|absent|failing|workerd):\S`)

// programText returns a bundled script without Perigee's own modules, which import their dependencies explicitly.
// esbuild starts the code of each module with an unindented comment that holds its path.
func programText(script []byte) []byte {
	text := make([]byte, 0, len(script))
	for section := range bytes.SplitSeq(append([]byte("\n"), script...), []byte("\n// ")) {
		if !ownModulePattern.Match(section) {
			text = append(append(text, section...), '\n')
		}
	}
	return text
}

// matchesOwnSection reports whether a pattern matches a part of a script outside the packages and the runtime.
func matchesOwnSection(script []byte, pattern *regexp.Regexp) bool {
	for section := range bytes.SplitSeq(script, []byte("\n\n// ")) {
		file, _, _ := bytes.Cut(section, []byte("\n"))
		if !bytes.Contains(file, []byte("node_modules/")) && !ownModulePattern.Match(file) && pattern.Match(section) {
			return true
		}
	}
	return false
}

// matchesNear is pattern.Match for a whole bundle, for which a pattern without a literal prefix takes as long as the build. Each
// match must have one of the lower-case words in its first line, in any case, and must end with the next line that is not blank.
func matchesNear(text []byte, pattern *regexp.Regexp, words ...string) bool {
	end := 0
	for line := range bytes.Lines(text) {
		start := end
		end += len(line)

		lower := bytes.ToLower(line)
		if !slices.ContainsFunc(words, func(word string) bool { return bytes.Contains(lower, []byte(word)) }) {
			continue
		}
		_, rest, _ := bytes.Cut(bytes.TrimLeftFunc(text[end:], unicode.IsSpace), []byte("\n"))
		if pattern.Match(text[start : len(text)-len(rest)]) {
			return true
		}
	}
	return false
}

// containsWord reports whether word occurs in text other than as a part of a longer identifier.
func containsWord(text []byte, word string) bool {
	inIdentifier := func(i int) bool { return i >= 0 && i < len(text) && isIdentifierByte(text[i]) }
	for at := 0; ; at += len(word) {
		i := bytes.Index(text[at:], []byte(word))
		if i < 0 {
			return false
		}
		at += i
		if !inIdentifier(at-1) && !inIdentifier(at+len(word)) {
			return true
		}
	}
}

func isIdentifierByte(c byte) bool {
	return c == '_' || c == '$' || ('0' <= c && c <= '9') || ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z')
}
