package source

import (
	"path/filepath"
	"regexp"
	"strings"
)

// The packages bcrypt and argon2 are native addons, and bcryptjs and the scrypt of @noble/hashes take seconds in the engine.
// The bundler keeps their JavaScript, so each version checks its arguments and formats its results as it does on Node.js,
// and replaces only the computation with a module in js/packages that calls the host. The replacements add no lines.

const (
	bcryptModule = "js/packages/bcrypt.ts"
	argon2Module = "js/packages/argon2.ts"
)

// addonModules maps the main file of a package to the module that replaces its addon.
var addonModules = map[string]string{"bcrypt.js": bcryptModule, "argon2.js": argon2Module, "argon2.cjs": argon2Module}

// The ways in which versions of those packages find and load their addon.
var (
	addonLoaderPattern  = regexp.MustCompile(`require\(['"](node-gyp-build|bindings)['"]\)`)
	addonFinderPattern  = regexp.MustCompile(`require\(['"](@mapbox/)?node-pre-gyp['"]\)`)
	addonRequirePattern = regexp.MustCompile(`require\(binding_?[pP]ath\)`)
)

// bcryptjs is recognized by its text, because the builds of frameworks contain copies of it.
const bcryptjsFunction = "function _crypt(b, salt, rounds, callback, progressCallback) {"

var bcryptjsValidatedPattern = regexp.MustCompile(`rounds = \(?1 << rounds\)? >>> 0;`)

// nobleScryptPattern matches the start of scrypt and scryptAsync by the names of properties, which minified copies also have.
var nobleScryptPattern = regexp.MustCompile(`(function[\s\w$]*\(([\w$]+,\s*[\w$]+,\s*[\w$]+)\)\s*\{)(\s*(?:const|let|var)\s*\{[^{}]*\bblockSize32\b[^{}]*\bblockMixCb\b)`)

const nobleScryptShortcut = `${1} var perigeeKey = require("perigee:js/packages/scrypt.ts").scrypt(${2}); if (perigeeKey) return perigeeKey; ${3}`

// slowHashWarnings names a password hash that stays in JavaScript and would not finish in time.
func (p *Program) slowHashWarnings() []string {
	for name, size := range p.moduleSizes {
		if size > 0 && strings.Contains(name, "@noble/hashes/") && strings.HasSuffix(name, "/argon2.js") {
			return []string{"Argon2 of @noble/hashes runs in the interpreter, where one password can exceed the time limit: use the package argon2, or scrypt"}
		}
	}
	return nil
}

// useHostPasswordHashing returns the text of a module, changed if it belongs to one of those packages.
func useHostPasswordHashing(file, text string) string {
	if strings.Contains(text, "blockMixCb") {
		text = nobleScryptPattern.ReplaceAllString(text, nobleScryptShortcut)
	}
	if before, function, ok := strings.Cut(text, bcryptjsFunction); ok {
		at := bcryptjsValidatedPattern.FindStringIndex(function)
		if at == nil {
			return text
		}
		shortcut := `var perigeeHash = require("perigee:js/packages/bcryptjs.ts").crypt(b, salt, rounds, callback, progressCallback); ` +
			`if (perigeeHash) return callback ? undefined : perigeeHash; `
		return before + bcryptjsFunction + function[:at[0]] + shortcut + function[at[0]:]
	}
	module := addonModules[filepath.Base(file)]
	if module == "" || filepath.Base(filepath.Dir(file)) != strings.TrimSuffix(filepath.Base(module), ".ts") || !inNodeModules(file) {
		return text
	}
	addon := "require(" + quoteJS("perigee:"+module) + ").addon"
	text = addonLoaderPattern.ReplaceAllLiteralString(text, "(() => "+addon+")")
	text = addonFinderPattern.ReplaceAllLiteralString(text, "({ find() {} })")
	return addonRequirePattern.ReplaceAllLiteralString(text, addon)
}
