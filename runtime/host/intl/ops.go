package intl

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// resolveOptions(spec) validates a specification and returns its resolved options.
func resolveOptions(c *hostcall.Call) (any, error) { return formatterFromArgs(c) }

// canonicalizeLocales(spec) implements Intl.getCanonicalLocales.
func canonicalizeLocales(c *hostcall.Call) (any, error) {
	_, tags, err := readSpecification(c)
	return uniqueTagStrings(tags), err
}

// supportedLocales(spec) implements supportedLocalesOf.
func supportedLocales(c *hostcall.Call) (any, error) {
	spec, tags, err := readSpecification(c)
	if err != nil {
		return nil, err
	}
	tags = slices.DeleteFunc(tags, func(t languageTag) bool { return t.longestAvailablePrefix(localeSupportFunc(spec.Service)) == "" })
	return uniqueTagStrings(tags), spec.options().err
}

func uniqueTagStrings(tags []languageTag) []string {
	names := []string{}
	for _, t := range tags {
		if name := t.String(); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// listSupportedValues(key) implements Intl.supportedValuesOf.
func listSupportedValues(c *hostcall.Call) (any, error) {
	c.Charge(buildFormatterFuel)
	return supportedValues(c.String(0))
}

// constructLocale(spec) returns the properties of an Intl.Locale.
func constructLocale(c *hostcall.Call) (any, error) {
	c.Charge(localeLookupFuel)
	spec, tags, err := readSpecification(c)
	if err != nil {
		return nil, err
	}
	if len(tags) != 1 {
		return nil, typeError("Intl.Locale requires one language tag")
	}
	t, err := applyLocaleOptions(tags[0], spec.options())
	if err != nil {
		return nil, err
	}
	return describeLocale(t), nil
}

// formatDate(spec, toParts, time, [end]) formats a time or a range, given in milliseconds since 1970.
func formatDate(f *dateFormat, c *hostcall.Call) (formatParts, error) {
	const maxTime = 8.64e15 // the range of a JavaScript Date
	at := func(i int) time.Time { return time.UnixMilli(int64(c.Float(i))) }
	valid := func(i int) bool { return math.Abs(c.Float(i)) <= maxTime }
	if !valid(2) || (c.Has(3) && !valid(3)) {
		return nil, rangeError("Invalid time value")
	}

	var out formatParts
	if c.Has(3) {
		c.Charge(buildFormatterFuel)
		out = f.formatRange(at(2), at(3))
	}
	if out == nil {
		out = f.format(at(2))
		if c.Has(3) {
			out.withSource("shared")
		}
	}

	// CLDR puts a narrow no-break space before "PM". V8 replaces it, because many programs parse these texts.
	for i := range out {
		out[i].Value = strings.ReplaceAll(out[i].Value, "\u202f", " ")
	}
	return out, nil
}

// formatNumber(spec, toParts, number, [end]) formats a number or a range, given as decimal strings.
func formatNumber(f *numberFormat, c *hostcall.Call) (formatParts, error) {
	from, to, err := rangeArguments(c, 2)
	if err != nil {
		return nil, err
	}
	if c.Has(3) {
		return f.formatRange(from, to), nil
	}
	return f.format(from), nil
}

// selectPlural(spec, number, [end]) returns the plural category of a number or a range.
func selectPlural(p *pluralRules, c *hostcall.Call) (any, error) {
	from, to, err := rangeArguments(c, 1)
	if err != nil {
		return nil, err
	}
	if c.Has(2) {
		return p.rules.rangeCategory(p.category(from), p.category(to)), nil
	}
	return p.category(from), nil
}

// formatRelativeTime(spec, toParts, number, unit) formats a time relative to now.
func formatRelativeTime(f *relativeTimeFormat, c *hostcall.Call) (formatParts, error) {
	d, err := decimalArgument(c, 2)
	if err != nil {
		return nil, err
	}
	return f.format(d, c.String(3))
}

// formatList(spec, toParts, items) joins the strings of an array, given as JSON text.
func formatList(f *listFormat, c *hostcall.Call) (formatParts, error) {
	const itemMemory, itemFuel = 1024, 1000
	text, err := textArgument(c, 2, 16)
	if err != nil {
		return nil, err
	}
	var items []string
	if err := json.Unmarshal([]byte(text), &items); err != nil {
		return nil, typeError("Intl.ListFormat requires a list of strings")
	}
	c.Charge(itemFuel * len(items))
	if err := c.Reserve(itemMemory * len(items)); err != nil {
		return nil, err
	}
	return f.format(items), nil
}

// displayName(spec, code) returns a name, or "" if there is none.
func displayName(n *displayNames, c *hostcall.Call) (any, error) {
	code, err := textArgument(c, 1, 4)
	if err != nil {
		return nil, err
	}
	return n.nameForCode(code)
}

// rangeArguments reads the number at index i and, if there is one, the end of the range after it.
func rangeArguments(c *hostcall.Call, i int) (from, to decimal, err error) {
	if from, err = decimalArgument(c, i); err != nil || !c.Has(i+1) {
		return from, to, err
	}
	if to, err = decimalArgument(c, i+1); from.nonFiniteKind == "nan" || to.nonFiniteKind == "nan" {
		err = rangeError("a range cannot start or end with NaN")
	}
	return from, to, err
}

func decimalArgument(c *hostcall.Call, i int) (decimal, error) {
	d, err := parseDecimal(c.String(i))
	c.Charge(fuelPerTextByte * (len(c.Bytes(i)) + abs(d.pointPosition)))
	return d, err
}
