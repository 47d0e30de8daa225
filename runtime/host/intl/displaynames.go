package intl

import (
	"cmp"
	"strings"
)

// displayNames implements Intl.DisplayNames.
type displayNames struct {
	locale          *locale
	kind, style     string
	fallbackToCode  bool // return the code if it has no name
	useDialectNames bool // "British English" instead of "English (United Kingdom)"
}

func newDisplayNames(l *locale, o *optionReader) *displayNames {
	n := &displayNames{
		locale:         l,
		style:          o.resolveEnumOption("style", "long", displayWidths...),
		kind:           o.resolveEnumOption("type", "", "language", "region", "script", "currency", "calendar", "dateTimeField"),
		fallbackToCode: o.resolveEnumOption("fallback", "code", "code", "none") == "code",
	}
	display := o.enumOption("languageDisplay", "dialect", "dialect", "standard")
	switch n.kind {
	case "":
		o.recordError(typeError("Intl.DisplayNames requires the option type"))
	case "language":
		o.addResolved("languageDisplay", display)
		n.useDialectNames = display == "dialect"
	}
	return n
}

// cldrFieldKeys maps the date fields of ECMA-402 to their keys in CLDR.
var cldrFieldKeys = map[string]string{
	"era": "era", "year": "year", "quarter": "quarter", "month": "month", "weekOfYear": "week", "weekday": "weekday", "day": "day",
	"dayPeriod": "dayperiod", "hour": "hour", "minute": "minute", "second": "second", "timeZoneName": "zone",
}

// nameForCode returns the name for a code, or "" if there is none.
func (n *displayNames) nameForCode(code string) (string, error) {
	lower, upper := strings.ToLower(code), strings.ToUpper(code)
	switch {
	case n.kind == "language":
		if t, err := parseTag(code); err == nil && t.String() == t.baseName() {
			return n.languageName(t), nil
		}
	case n.kind == "region" && regionPattern().MatchString(lower):
		return n.nameOrCode("region", upper), nil
	case n.kind == "script" && scriptPattern().MatchString(lower):
		return n.nameOrCode("script", titleCase(code)), nil
	case n.kind == "currency" && currencyPattern().MatchString(lower):
		return n.nameOrCode("currency", upper), nil
	case n.kind == "calendar" && keywordPattern().MatchString(lower):
		key := map[string]string{"gregory": "gregorian", "ethioaa": "ethiopic-amete-alem"}[lower]
		return n.nameOrCode("display/calendar", cmp.Or(key, lower)), nil
	case n.kind == "dateTimeField" && cldrFieldKeys[code] != "":
		return n.locale.Get("field", cldrKeyForWidth(cldrFieldKeys[code], n.style), "name"), nil
	}
	return "", rangeError("Intl.DisplayNames: invalid %s code %.80q", n.kind, code)
}

func (n *displayNames) name(table, code string) string {
	if short := n.locale.Get(table, code+"-alt-short"); short != "" && n.style != "long" {
		return short
	}
	return n.locale.Get(table, code)
}

func (n *displayNames) nameOrCode(table, code string) string {
	if name := n.name(table, code); name != "" || !n.fallbackToCode {
		return name
	}
	return code
}

var parenthesesToBrackets = strings.NewReplacer("(", "[", ")", "]", "（", "［", "）", "］")

// languageName names a language and lists in parentheses the subtags that this name does not cover.
func (n *displayNames) languageName(t languageTag) string {
	name := n.nameOrCode("language", t.language)
	if dialect := n.name("language", joinSubtags(t.language, t.script, t.region)); n.useDialectNames && dialect != "" {
		name, t.script, t.region = dialect, "", ""
	}
	subtags := [][2]string{{"script", t.script}, {"region", t.region}}
	for _, variant := range t.variants {
		subtags = append(subtags, [2]string{"variant", strings.ToUpper(variant)})
	}
	var details string
	for _, subtag := range subtags {
		switch detail := n.nameOrCode(subtag[0], subtag[1]); {
		case subtag[1] == "":
		case detail == "":
			return ""
		case details == "":
			details = detail
		default:
			details = substituteText(n.locale.Get("display/localeSeparator"), details, detail)
		}
	}
	if name == "" || details == "" {
		return name
	}
	return substituteText(n.locale.Get("display/localePattern"), name, parenthesesToBrackets.Replace(details))
}
