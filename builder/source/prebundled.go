package source

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// A bundler that turns CommonJS into an ES module for Node.js renames require. esbuild does not follow the calls of
// such an alias, so the program would lack the built-in modules that they load.

// requireAliasPattern captures the name in the declarations that esbuild and Rolldown write, and the start of its value.
var requireAliasPattern = regexp.MustCompile(`var ([\w$]+)\s*=\s*((?:/\* @__PURE__ \*/ )?` +
	`(?:\(\(?[\w$]+\)?\s*=>\s*typeof require\b[^?]{0,20}\?\s*require\s*:\s*typeof Proxy|(?:\(\(\) => )?createRequire\(import\.meta\.url\)))`)

// followRequireAliases makes each alias load the built-in modules that the file passes to it. The calls stay as they
// are, because a minifier gives the same name to other functions.
func followRequireAliases(text string, loader esbuild.Loader) string {
	// Without createRequire, the alias throws in Node.js too, and the code may rely on that.
	if !strings.Contains(text, "createRequire") {
		return text
	}

	for _, m := range slices.Backward(outsideLiterals(text, loader, requireAliasPattern.FindAllStringSubmatchIndex(text, -1))) {
		alias, value := text[m[2]:m[3]], m[4]
		if cases := builtinCases(text, alias); cases != "" && alias != "require" {
			const wrapper = `new Proxy((id$) => { switch (id$) { %s} return %s(id$) }, { get: (_, key) => %[2]s[key] }), %[2]s = `
			text = text[:value] + fmt.Sprintf(wrapper, cases, "original$"+alias) + text[value:]
		}
	}
	return text
}

// builtinCases returns a case of a switch statement for each built-in module that is passed to a function.
func builtinCases(text, function string) string {
	calls := regexp.MustCompile(regexp.QuoteMeta(function) + `\(["'\x60]((?:node:)?([\w/]+))["'\x60]\)`)

	var cases []string
	for _, m := range calls.FindAllStringSubmatch(text, -1) {
		if slices.Contains(nodeBuiltinModules, m[2]) {
			cases = append(cases, fmt.Sprintf("case %q: return require(%q); ", m[1], "node:"+m[2]))
		}
	}
	slices.Sort(cases)
	return strings.Join(slices.Compact(cases), "")
}
