// Package gitignore matches paths against rules in the syntax of .gitignore. It does no I/O.
//
// Names are compared in Unicode NFC, because macOS often stores decomposed names, and editors write composed ones.
package gitignore

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
	"golang.org/x/text/unicode/norm"
)

// Rules is a list of rules, in which the last match decides. The rules of nested files can be appended.
type Rules []rule

type rule struct {
	prefix, pattern  string
	base             string // see Rules.From
	negated, dirOnly bool
	unnamed          bool // see Rules.WithoutNames

	foldedPrefix, foldedPattern string
}

var (
	// Templates for macOS have the pattern "Icon[\r]".
	lineEnds          = strings.NewReplacer("[\r]", "[\r]", "\r\n", "\n", "\r", "\n")
	tabCommentPattern = regexp.MustCompile(`\t *#.*`)
	escapePattern     = regexp.MustCompile(`\\.`)

	currentDirPattern       = regexp.MustCompile(`(?m)^\./`)
	windowsSeparatorPattern = regexp.MustCompile(`\\([\pL\pN_])`) // these characters never need an escape
)

// Normalize converts CR line ends and removes comments after a tab. Git takes both for parts of a name, so such a rule
// would silently match nothing.
func Normalize(text string) string {
	return tabCommentPattern.ReplaceAllString(lineEnds.Replace(text), "")
}

// NormalizePaths converts paths as a shell prints them, such as ./dir/file and dir\file. In Git, they match nothing.
func NormalizePaths(text string) string {
	return currentDirPattern.ReplaceAllString(windowsSeparatorPattern.ReplaceAllString(text, "/$1"), "/")
}

// Parse reads the text of an ignore file. Its rules apply to paths that start with prefix, which is empty or ends with
// a slash. If a pattern is invalid, Parse returns the other rules and an error that names file.
func Parse(file, prefix, text string) (rules Rules, err error) {
	prefix, text = norm.NFC.String(prefix), norm.NFC.String(text)
	literalBraces := strings.NewReplacer("{", `\{`, "}", `\}`)
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimRight(line, " \t\r")
		if line == "" || line[0] == '#' {
			continue
		}
		r := rule{prefix: prefix}
		line, r.negated = strings.CutPrefix(line, "!")
		line, r.dirOnly = strings.CutSuffix(line, "/")
		if !strings.Contains(line, "/") {
			line = "**/" + line
		}
		if strings.HasSuffix(line, "/**") {
			line += "/*" // the contents, but not the directory itself
		}
		if r.pattern = literalBraces.Replace(strings.TrimPrefix(line, "/")); doublestar.ValidatePattern(r.pattern) {
			r.foldedPrefix, r.foldedPattern = Fold(r.prefix), Fold(r.pattern)
			rules = append(rules, r)
		} else if err == nil {
			err = fmt.Errorf("%s:%d: invalid pattern: use the syntax of .gitignore", file, i+1)
		}
	}
	return rules, err
}

// Match reports whether a path is ignored, and whether any rule matched it. It does not test the path's parents.
func (rules Rules) Match(path string, isDir bool) (ignored, matched bool) {
	path = norm.NFC.String(path)
	for _, r := range rules {
		if r.matches(path, isDir) {
			ignored, matched = !r.negated, true
		}
	}
	return ignored, matched
}

// MatchAnyCase is Match without regard to letter case.
func (rules Rules) MatchAnyCase(path string, isDir bool) (ignored, matched bool) {
	path = Fold(path)
	for _, r := range slices.Backward(rules) {
		r.prefix, r.pattern = r.foldedPrefix, r.foldedPattern
		r.base = strings.ToLower(r.base)
		if r.matches(path, isDir) {
			return !r.negated, true
		}
	}
	return false, false
}

// Fold returns the same text for all spellings of a path that differ only in letter case or Unicode normalization.
func Fold(path string) string { return strings.ToLower(norm.NFC.String(path)) }

// SameName reports whether two names differ at most in Unicode normalization.
func SameName(a, b string) bool { return norm.NFC.String(a) == norm.NFC.String(b) }

// ExceptsByName reports whether a rule with "!" spells out the last element of a path, and no later rule ignores it.
func (rules Rules) ExceptsByName(path string, isDir bool) (excepted bool) {
	path = norm.NFC.String(path)
	for _, r := range rules {
		if r.matches(path, isDir) {
			excepted = r.negated && (excepted || (!r.unnamed && r.hasLiteralName()))
		}
	}
	return excepted
}

func (r rule) matches(name string, isDir bool) bool {
	if r.base != "" {
		name = path.Join(r.base, name)
	}

	name, below := strings.CutPrefix(name, r.prefix)
	return below && (isDir || !r.dirOnly) && doublestar.MatchUnvalidated(r.pattern, name)
}

func (r rule) hasLiteralName() bool {
	name := r.pattern[strings.LastIndex(r.pattern, "/")+1:]
	return !strings.ContainsAny(escapePattern.ReplaceAllString(name, ""), "*?[")
}

// WithoutNames returns the same rules, of which none counts as a name in ExceptsByName.
func (rules Rules) WithoutNames() Rules {
	rules = slices.Clone(rules)
	for i := range rules {
		rules[i].unnamed = true
	}
	return rules
}

// From returns the same rules for paths that are relative to the subdirectory dir.
func (rules Rules) From(dir string) Rules {
	rules = slices.Clone(rules)
	for i := range rules {
		rules[i].base = norm.NFC.String(dir)
	}
	return rules
}

// UnderDir returns the rules whose patterns start with dir, in any case. The rules must have been parsed without a prefix.
func (rules Rules) UnderDir(dir string) (below Rules) {
	for _, r := range rules {
		if strings.HasPrefix(r.foldedPattern, Fold(path.Join(r.base, dir))+"/") {
			below = append(below, r)
		}
	}
	return below
}
