package intl

import (
	"cmp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/host/intl/cldr"
)

// defaultLocale is the same on every node, so that a response does not depend on where a function runs.
const defaultLocale = "en-US"

// locale is the result of locale negotiation.
type locale struct {
	*cldr.Table
	tag                 languageTag       // the resolved tag, with the keywords that took effect
	maximizedTag        languageTag       // the resolved tag with its likely script and region
	requestedKeywords   map[string]string // the keywords of the requested tag
	languageWithoutData string            // a preferred language that CLDR has but the embedded data omits
}

// localeSupportFunc returns the test for whether a service supports a tag.
func localeSupportFunc(service string) func(string) bool {
	if service == "PluralRules" {
		return func(name string) bool {
			return name != "und" && len(cldr.Supplemental().Children("cardinal", name)) > 0
		}
	}
	return cldr.Has
}

// negotiateLocale selects the first requested locale that a service supports, or else the default locale.
func negotiateLocale(service string, requested []languageTag) *locale {
	l, name := &locale{}, defaultLocale
	for _, t := range requested {
		if match := t.longestAvailablePrefix(localeSupportFunc(service)); match != "" {
			name, l.requestedKeywords = match, t.keywords
			break
		}
		if cldr.Supplemental().Get("omitted", t.language) != "" {
			l.languageWithoutData = cmp.Or(l.languageWithoutData, t.language)
		}
	}
	l.tag, _ = parseTag(name) // A prefix of a valid tag is valid.
	l.maximizedTag = l.tag.maximize()
	l.Table = cldr.Locale(cmp.Or(l.tag.longestAvailablePrefix(cldr.Has), defaultLocale))
	return l
}

// resolveKeyword resolves a setting that can come from an option or from the tag's -u- extension. The option has
// priority. As ECMA-402 requires, values that are not known are skipped.
func (l *locale) resolveKeyword(key, option string, known ...string) string {
	for _, value := range []string{option, l.requestedKeywords[key]} {
		if slices.Contains(known, value) {
			if value == l.requestedKeywords[key] {
				l.tag.keywords[key] = value
			}
			return value
		}
	}
	return ""
}

// pluralForm returns the entry below path for a plural category.
func (l *locale) pluralForm(path, category string) string {
	return cmp.Or(l.Get(path, category), l.Get(path, "other"))
}

// numberingSystem is a decimal numbering system as a locale writes it.
type numberingSystem struct {
	locale *locale
	name   string
	digits []rune
}

func (l *locale) resolveNumberingSystem(o *optionReader) numberingSystem {
	name := l.resolveKeyword("nu", o.patternOption("numberingSystem", keywordPattern), cldr.Supplemental().Children("digits")...)
	name = cmp.Or(name, l.Get("number/defaultNumberingSystem"))
	return numberingSystem{l, name, []rune(cldr.Supplemental().Get("digits", name))}
}

// symbolOrPattern returns a symbol or a pattern, using those for Latin digits if the numbering system has none.
func (n numberingSystem) symbolOrPattern(key string) string {
	if value := n.locale.Get("number", n.name, key); value != "" {
		return value
	}
	// Arabic-Indic digits have their own punctuation in every language. The JSON releases of CLDR include it only
	// for the languages that normally use those digits.
	if owner := map[string]string{"arab": "ar", "arabext": "ur"}[n.name]; owner != "" && (key == "decimal" || key == "group" || strings.HasSuffix(key, "Sign")) {
		return cldr.Locale(owner).Get("number", n.name, key)
	}
	return n.locale.Get("number/latn", key)
}

// localizeDigits replaces the ASCII digits in a string.
func (n numberingSystem) localizeDigits(s string) string {
	return strings.Map(func(r rune) rune {
		if isDigit(r) {
			return n.digits[r-'0']
		}
		return r
	}, s)
}

func isDigit(r rune) bool { return '0' <= r && r <= '9' }
