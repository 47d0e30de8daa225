package source

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
)

// moduleStartPattern matches the empty line and the comment before a module's code, and the first line of that code if the
// module only runs when another one loads it.
var moduleStartPattern = regexp.MustCompile(`\n\n// (.+)\n(var [\w$]+ = (?:__commonJS|__esm|perigeeDefine)\()?`)

// announceModules makes a script name each of the project's files before its top-level code runs (js/runtime/startup.ts).
// That gives a place to the startup failures that have no stack trace. The calls use empty lines, so the source map stays valid.
func (p *Program) announceModules(script []byte, entryFile string) []byte {
	return moduleStartPattern.ReplaceAllFunc(script, func(match []byte) []byte {
		m := moduleStartPattern.FindSubmatch(match)
		file := string(m[1])
		if file == entryModuleName { // It runs a CommonJS entry file. A part of it precedes the runtime, so the call is optional.
			file = entryFile
		} else if p.moduleSizes[file] == 0 || strings.Contains(file, ":") || m[2] != nil {
			return match
		}
		return fmt.Appendf(nil, "\nglobalThis.perigeeLoading?.(%s);%s", quoteJS(file), bytes.TrimPrefix(match, []byte("\n")))
	})
}
