// Package intl implements ECMA-402, the Intl API of JavaScript, as host operations. The classes that guests see are in
// internal/source/js/intl. Where the standard leaves a result to the implementation, this package follows V8 and ICU.
//
// Operations keep no state for a guest, so an Intl object survives a snapshot. Instead of a handle, each call carries
// the object's specification: its class, locales and options as JSON. Formatters are built from specifications, are
// immutable, and are shared between guests through a bounded cache. Deployed revisions contain the bindings, so the
// names and arguments of the operations must stay compatible. The package starts no goroutines.
package intl

import (
	"encoding/json"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/perigee-edge/perigee/internal/hostcall"
)

// Ops are the host operations of this package.
var Ops = hostcall.Ops{
	"intl.resolve":          resolve,
	"intl.canonicalize":     canonicalize,
	"intl.supportedLocales": supportedLocales,
	"intl.supportedValues":  listSupportedValues,
	"intl.locale":           constructLocale,
	"intl.normalize":        normalize,
	"intl.changeCase":       changeCase,
	"intl.date":             formatting(formatDate),
	"intl.number":           formatting(formatNumber),
	"intl.relativeTime":     formatting(formatRelativeTime),
	"intl.list":             formatting(formatList),
	"intl.plural":           method(selectPlural),
	"intl.displayName":      method(displayName),
	"intl.sortKey":          method(sortKey),
	"intl.segment":          method(segment),
}

// The limits keep each call short, because the deadline is only checked between steps.
const (
	maxTagBytes  = 255
	maxSpecBytes = 8 << 10 // locales and options
	maxDigits    = 2000
	maxTextBytes = 4 << 20
	cacheEntries = 512
)

// Fuel costs, in approximate nanoseconds. BenchmarkOperations measures them.
const (
	buildFuel  = 300_000 // building a formatter, or choosing a pattern for a range of dates
	lookupFuel = 50_000  // describing a locale
	formatFuel = 5_000
	byteFuel   = 100 // per byte of text
)

// specification describes an Intl object.
type specification struct {
	Service string
	Locales []string
	Options map[string]string
	Method  string // the toLocale*String method of Date whose defaults apply, if any
}

// instance is a formatter with the data that its constructor returns to the guest.
type instance struct {
	formatter any
	Resolved  [][2]any `json:"resolved"`
	Skipped   string   `json:"skipped"`
}

var instances, _ = lru.New[string, *instance](cacheEntries) // New only fails for a size below one.

// instanceOf returns the instance for the specification in the first argument.
func instanceOf(c *hostcall.Call) (*instance, error) {
	c.Charge(formatFuel)
	if len(c.Bytes(0)) <= maxSpecBytes {
		if inst, ok := instances.Get(c.String(0)); ok {
			return inst, nil
		}
	}
	spec, tags, err := readSpecification(c)
	if err != nil {
		return nil, err
	}
	c.Charge(buildFuel)
	inst, err := build(spec, tags)
	if err == nil {
		instances.Add(c.String(0), inst)
	}
	return inst, err
}

// readSpecification decodes the first argument and parses its locales.
func readSpecification(c *hostcall.Call) (spec specification, tags []tag, err error) {
	text := c.Bytes(0)
	if len(text) > maxSpecBytes {
		return spec, nil, rangeError("Intl: the locales and options exceed the limit of %d KiB", maxSpecBytes>>10)
	}
	c.Charge(byteFuel * len(text))
	if err := json.Unmarshal(text, &spec); err != nil {
		return spec, nil, typeError("invalid Intl specification: %v", err)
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

func (s specification) options() *options {
	o := &options{service: s.Service, values: s.Options}
	o.oneOf("localeMatcher", "", "lookup", "best fit")
	return o
}

func build(spec specification, tags []tag) (*instance, error) {
	l, o := negotiate(spec.Service, tags), spec.options()
	inst := &instance{Skipped: l.skipped}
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
		inst.formatter = granularity(o.reportOneOf("granularity", "grapheme", "grapheme", "word", "sentence"))
	default:
		o.fail(typeError("Intl.%.80s is not supported", spec.Service))
	}
	inst.Resolved = append([][2]any{{"locale", l.tag.String()}}, o.resolved...)
	return inst, o.err
}

// method makes an operation whose first argument specifies a formatter of type F.
func method[F any](run func(F, *hostcall.Call) (any, error)) func(*hostcall.Call) (any, error) {
	return func(c *hostcall.Call) (any, error) {
		inst, err := instanceOf(c)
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

// formatting makes a method that returns parts if its second argument is true, and otherwise a string.
func formatting[F any](format func(F, *hostcall.Call) (parts, error)) func(*hostcall.Call) (any, error) {
	return method(func(f F, c *hostcall.Call) (any, error) {
		out, err := format(f, c)
		if c.Bool(1) {
			return out.merged(), err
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
	c.Charge(byteFuel * size)
	if err := c.Reserve(memoryPerByte * size); err != nil {
		return "", err
	}
	return c.String(i), nil
}
