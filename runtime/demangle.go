package runtime

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/ianlancetaylor/demangle"
)

// This file turns the symbols that demangleRust writes into a module's name section back into paths.

// References to earlier parts let a short v0 symbol describe a huge path.
const (
	maxPathBits  = 9
	maxPathBytes = 1 << maxPathBits
)

var (
	legacySymbolPattern = regexp.MustCompile(`^_ZN(.+)17h[0-9a-f]{16}E`)
	legacyEscapes       = strings.NewReplacer("..", "::", "$LT$", "<", "$GT$", ">", "$LP$", "(", "$RP$", ")", "$RF$", "&", "$BP$", "*",
		"$C$", ",", "$u20$", " ", "$u2b$", "+", "$u3b$", ";", "$u3d$", "=", "$u5b$", "[", "$u5d$", "]", "$u7b$", "{", "$u7d$", "}")
)

// demangleRust returns the path of a symbol in Rust's legacy or v0 mangling, without hashes. It returns any other name unchanged.
func demangleRust(symbol string) string {
	if strings.HasPrefix(symbol, "_R") {
		return demangleV0(symbol)
	}

	match := legacySymbolPattern.FindStringSubmatch(symbol)
	if match == nil {
		return symbol
	}

	var path []string
	for rest := match[1]; rest != ""; {
		text := strings.TrimLeft(rest, "0123456789")
		length, err := strconv.Atoi(rest[:len(rest)-len(text)])
		if err != nil || length > len(text) {
			return symbol
		}
		name := text[:length]
		if strings.HasPrefix(name, "_$") { // An identifier cannot begin with an escape.
			name = name[1:]
		}
		path, rest = append(path, legacyEscapes.Replace(name)), text[length:]
	}
	return strings.Join(path, "::")
}

// demangleV0 omits generic arguments, which often take kilobytes in asynchronous code.
func demangleV0(symbol string) (path string) {
	defer func() {
		if recover() != nil { // the symbol comes from a guest
			path = symbol
		}
	}()
	path = demangle.Filter(symbol, demangle.NoTemplateParams, demangle.MaxLength(maxPathBits))
	return strings.NewReplacer("::<>", "", "<>", "", "<, ", "<").Replace(path[:min(len(path), maxPathBytes)])
}
