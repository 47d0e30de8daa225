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

var (
	bcryptjsLibrary = &library{
		signature: signature{"Illegal number of rounds (4-31)"},
		warning:   "this build of bcryptjs" + interpretedHashWarning + "leave the package out of your build, or turn minification off",
	}
	bcryptjs2Library   = &library{name: "bcryptjs", signature: signature{"setRandomFallback", "msCrypto", "Illegal number of rounds (4-31)"}}
	nobleScryptLibrary = &library{
		signature: signature{"blockMixCb", "blockSize32"},
		warning:   "this build of scrypt of @noble/hashes" + interpretedHashWarning + "use scrypt of node:crypto",
	}
)

const interpretedHashWarning = " runs in the interpreter, where one password can exceed the time limit: "

// passwordHooks try the host at the start of the function that computes a hash. They apply even without startup hooks.
// They call globals, because a build may have its own require.
var passwordHooks = []libraryHook{
	{
		bcryptjsLibrary, inCopy,
		[]edit{replace(
			`(function[\s\w$]*\(((?:[\w$]+,\s*){3}([\w$]+),\s*[\w$]+)\)\s*\{)(\s*(?:const|let|var) [^{};]*\.slice\(\)[^}]{0,300}Illegal number of rounds \(4-31\))`,
			`${1} var perigeeHash = perigeeBcrypt(${2}); if (perigeeHash) return ${3} ? undefined : perigeeHash; ${4}`,
		)},
		"",
	},
	{ // Version 2 tests its source of randomness with one byte, for which a deploy would be refused. It never uses the result.
		bcryptjs2Library, inCopy,
		[]edit{replace(`(Error\(.Neither WebCryptoAPI[^()]*\);?\s*return [\w$]+\([\w$]+\);?\s*\}[^{}]{0,150}try\s*\{\s*)[\w$]+\(1\)`, "${1}void 0")},
		"",
	},
	{ // Matches scrypt and scryptAsync.
		nobleScryptLibrary, inCopy,
		[]edit{replace(
			`(function[\s\w$]*\(([\w$]+,\s*[\w$]+,\s*[\w$]+)\)\s*\{)(\s*(?:const|let|var)\s*\{[^{}]*\bblockSize32\b[^{}]*\bblockMixCb\b)`,
			`${1} var perigeeKey = perigeeScrypt(${2}); if (perigeeKey) return perigeeKey; ${3}`,
		)},
		"",
	},
}

var nobleArgon2Signature = signature{"be at least 8*p bytes"}

// slowHashWarnings names a password hash that stays in JavaScript and would not finish in time.
func (p *Program) slowHashWarnings() []string {
	isBundled := nobleArgon2Signature.isIn(string(programText(p.Files[scriptName])))
	for name, size := range p.moduleSizes {
		if size > 0 && strings.Contains(name, "@noble/hashes/") && strings.HasSuffix(name, "/argon2.js") {
			isBundled = true
		}
	}

	if !isBundled {
		return nil
	}
	return []string{"Argon2 of @noble/hashes" + interpretedHashWarning + "use the package argon2, or scrypt"}
}

// replacePasswordAddon returns the text of a module, changed if it loads the addon of bcrypt or argon2.
func replacePasswordAddon(file, text string) string {
	module := addonModules[filepath.Base(file)]
	if module == "" || filepath.Base(filepath.Dir(file)) != strings.TrimSuffix(filepath.Base(module), ".ts") || !inNodeModules(file) {
		return text
	}
	addon := "require(" + quoteJS("perigee:"+module) + ").addon"
	text = addonLoaderPattern.ReplaceAllLiteralString(text, "(() => "+addon+")")
	text = addonFinderPattern.ReplaceAllLiteralString(text, "({ find() {} })")
	return addonRequirePattern.ReplaceAllLiteralString(text, addon)
}

// hasPasswordAddon reports whether the program uses the package bcrypt or argon2.
func (p *Program) hasPasswordAddon() bool {
	for name := range p.moduleSizes {
		if strings.Contains(name, "node_modules/bcrypt/") || strings.Contains(name, "node_modules/argon2/") {
			return true
		}
	}
	return false
}
