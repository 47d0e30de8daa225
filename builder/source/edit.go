package source

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// edit replaces the matches of a pattern in a module's code. A match must begin between two tokens.
type edit struct {
	code        *regexp.Regexp
	replacement string
}

// unchanged is the replacement of an edit that is only a condition.
const unchanged = "$0"

func replace(pattern, replacement string) edit { return edit{regexp.MustCompile(pattern), replacement} }

// mentions is an edit that changes nothing. Placed first, it spares other files the search for a slower pattern.
func mentions(text string) edit { return replace(regexp.QuoteMeta(text), unchanged) }

// applyEdits makes all of the edits, or none if one of them does not match.
func applyEdits(text string, loader esbuild.Loader, edits ...edit) (result string, matched bool) {
	result = text
	for _, e := range edits {
		if result, matched = e.apply(result, loader); !matched {
			return text, false
		}
	}
	return result, true
}

func (e edit) apply(text string, loader esbuild.Loader) (result string, matched bool) {
	if e.replacement == unchanged {
		return text, e.code.MatchString(text)
	}

	matches := outsideLiterals(text, loader, e.code.FindAllStringSubmatchIndex(text, -1))
	if len(matches) == 0 {
		return text, false
	}

	var edited []byte
	end := 0
	for _, m := range matches {
		edited = e.code.ExpandString(append(edited, text[end:m[0]]...), e.replacement, text, m)
		end = m[1]
	}
	return string(edited) + text[end:], true
}

// outsideLiterals drops the matches that begin in a string, template or regular expression. A build may hold a library's
// code as text, for example to serve it to browsers. Each match is tagged with white space, which esbuild preserves
// only inside a literal.
func outsideLiterals(text string, loader esbuild.Loader, matches [][]int) [][]int {
	if len(matches) == 0 {
		return nil
	}

	var tagged strings.Builder
	end := 0
	for _, m := range matches {
		tagged.WriteString(text[end:m[0]] + whiteSpaceTag(m[0]))
		end = m[0]
	}
	tagged.WriteString(text[end:])

	printed := string(esbuild.Transform(tagged.String(), esbuild.TransformOptions{
		Loader:           loader,
		Charset:          esbuild.CharsetUTF8,
		MinifyWhitespace: true,
		JSX:              esbuild.JSXPreserve,
		TsconfigRaw:      `{"compilerOptions": {"experimentalDecorators": true}}`,
	}).Code) // the build reports syntax errors

	preserved := map[string]bool{}
	for _, tag := range whiteSpaceTagPattern.FindAllString(printed, -1) {
		preserved[tag] = true
	}
	return slices.DeleteFunc(matches, func(m []int) bool { return preserved[whiteSpaceTag(m[0])] })
}

var (
	whiteSpaceTagPattern = regexp.MustCompile("\u2002[\u2000\u2001]+\u2002")
	whiteSpaceDigits     = strings.NewReplacer("0", "\u2000", "1", "\u2001")
)

// whiteSpaceTag writes a number in binary, with Unicode spaces as its digits and delimiters.
func whiteSpaceTag(n int) string {
	digits := whiteSpaceDigits.Replace(strconv.FormatInt(int64(n), 2))
	return "\u2002" + digits + "\u2002"
}
