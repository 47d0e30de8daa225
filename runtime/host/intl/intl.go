// Package intl implements ECMA-402, the Intl API of JavaScript, as host operations. The classes that guests see are in
// runtime/lang/js/intl. Where the standard leaves a result to the implementation, this package follows V8 and ICU.
//
// Operations keep no state for a guest, so an Intl object survives a snapshot. Instead of a handle, each call carries
// the object's specification: its class, locales and options as JSON. Formatters are built from specifications, are
// immutable, and are shared between guests through a bounded cache. Deployed revisions contain the bindings, so the
// names and arguments of the operations must stay compatible. The package starts no goroutines.
package intl

import (
	"encoding/json"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// Ops are the host operations of this package.
var Ops = hostcall.Ops{
	"intl.resolve":          resolveOptions,
	"intl.canonicalize":     canonicalizeLocales,
	"intl.supportedLocales": supportedLocales,
	"intl.supportedValues":  listSupportedValues,
	"intl.locale":           constructLocale,
	"intl.normalize":        normalizeString,
	"intl.changeCase":       changeCase,
	"intl.date":             formatToPartsOp(formatDate),
	"intl.number":           formatToPartsOp(formatNumber),
	"intl.relativeTime":     formatToPartsOp(formatRelativeTime),
	"intl.list":             formatToPartsOp(formatList),
	"intl.plural":           formatterOp(selectPlural),
	"intl.displayName":      formatterOp(displayName),
	"intl.sortKey":          formatterOp(sortKey),
	"intl.segment":          formatterOp(segmentText),
}

// The limits keep each call short, because the deadline is only checked between steps.
const (
	maxLanguageTagBytes   = 255
	maxFormatterSpecBytes = 8 << 10 // locales and options
	maxDigits             = 2000
	maxTextBytes          = 4 << 20
	maxCachedFormatters   = 512
)

// Fuel costs, in approximate nanoseconds. BenchmarkOperations measures them.
const (
	buildFormatterFuel = 300_000 // building a formatter, or choosing a pattern for a range of dates
	localeLookupFuel   = 50_000  // looking up the properties of a locale
	formatFuel         = 5_000
	fuelPerTextByte    = 100
)

// formatterSpec holds the class, locales and options with which an Intl object was constructed.
type formatterSpec struct {
	Service string
	Locales []string
	Options map[string]string
	Method  string // the toLocale*String method of Date whose defaults apply, if any
}

// formatterInstance is a formatter with the data that its constructor returns to the guest.
type formatterInstance struct {
	formatter           any
	ResolvedOptions     [][2]any `json:"resolved"`
	LanguageWithoutData string   `json:"skipped"`
}

var formatterCache, _ = lru.New[string, *formatterInstance](maxCachedFormatters) // New only fails for a size below one.

// formatterFromArgs returns the formatter for the formatterSpec in the call's first argument.
func formatterFromArgs(c *hostcall.Call) (*formatterInstance, error) {
	c.Charge(formatFuel)
	if len(c.Bytes(0)) <= maxFormatterSpecBytes {
		if inst, ok := formatterCache.Get(c.String(0)); ok {
			return inst, nil
		}
	}
	spec, tags, err := readSpecification(c)
	if err != nil {
		return nil, err
	}
	c.Charge(buildFormatterFuel)
	inst, err := buildFormatter(spec, tags)
	if err == nil {
		formatterCache.Add(c.String(0), inst)
	}
	return inst, err
}

// readSpecification decodes the first argument and parses its locales.
func readSpecification(c *hostcall.Call) (spec formatterSpec, tags []languageTag, err error) {
	text := c.Bytes(0)
	if len(text) > maxFormatterSpecBytes {
		return spec, nil, rangeError("Intl: the locales and options exceed the limit of %d KiB", maxFormatterSpecBytes>>10)
	}
	c.Charge(fuelPerTextByte * len(text))
	if err := json.Unmarshal(text, &spec); err != nil {
		return spec, nil, typeError("cannot decode the locales and options of the Intl object: %v", err)
	}
	for _, name := range spec.Locales {
		c.Charge(formatFuel)
		t, err := parseTag(name)
		if err != nil {
			return spec, nil, err
		}
		tags = append(tags, t)
	}
	return spec, tags, nil
}

func (s formatterSpec) options() *optionReader {
	o := &optionReader{intlClass: s.Service, values: s.Options}
	o.enumOption("localeMatcher", "", "lookup", "best fit")
	return o
}

func buildFormatter(spec formatterSpec, tags []languageTag) (*formatterInstance, error) {
	l, o := negotiateLocale(spec.Service, tags), spec.options()
	inst := &formatterInstance{LanguageWithoutData: l.languageWithoutData}
	switch spec.Service {
	case "Collator":
		inst.formatter = newCollator(l, o)
	case "DateTimeFormat":
		inst.formatter = newDateFormat(l, o, spec.Method)
	case "DisplayNames":
		inst.formatter = newDisplayNames(l, o)
	case "ListFormat":
		inst.formatter = newListFormat(l, o)
	case "NumberFormat":
		inst.formatter = newNumberFormat(l, o)
	case "PluralRules":
		inst.formatter = newPluralRules(l, o)
	case "RelativeTimeFormat":
		inst.formatter = newRelativeFormat(l, o)
	case "Segmenter":
		inst.formatter = segmenterGranularity(o.resolveEnumOption("granularity", "grapheme", "grapheme", "word", "sentence"))
	default:
		o.recordError(typeError("Intl.%.80s is not supported", spec.Service))
	}
	inst.ResolvedOptions = append([][2]any{{"locale", l.tag.String()}}, o.resolvedOptions...)
	return inst, o.err
}

// formatterOp makes an operation whose first argument specifies a formatter of type F.
func formatterOp[F any](run func(F, *hostcall.Call) (any, error)) func(*hostcall.Call) (any, error) {
	return func(c *hostcall.Call) (any, error) {
		inst, err := formatterFromArgs(c)
		if err != nil {
			return nil, err
		}
		f, ok := inst.formatter.(F)
		if !ok {
			return nil, typeError("Intl method called on an incompatible receiver")
		}
		return run(f, c)
	}
}

// formatToPartsOp makes a method that returns parts if its second argument is true, and otherwise a string.
func formatToPartsOp[F any](format func(F, *hostcall.Call) (formatParts, error)) func(*hostcall.Call) (any, error) {
	return formatterOp(func(f F, c *hostcall.Call) (any, error) {
		out, err := format(f, c)
		if c.Bool(1) {
			return out.mergeLiterals(), err
		}
		return out.String(), err
	})
}

// textArgument returns a string argument, after charging for it and reserving the working memory that it needs.
func textArgument(c *hostcall.Call, i, memoryPerByte int) (string, error) {
	size := len(c.Bytes(i))
	if size > maxTextBytes {
		return "", rangeError("Intl: the text exceeds the limit of %d MiB; process it in pieces", maxTextBytes>>20)
	}
	c.Charge(fuelPerTextByte * size)
	if err := c.Reserve(memoryPerByte * size); err != nil {
		return "", err
	}
	return c.String(i), nil
}
