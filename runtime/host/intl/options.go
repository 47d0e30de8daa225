package intl

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// optionReader reads the options of an Intl constructor, which the guest has converted to strings, and collects the
// result of resolvedOptions. After an invalid option, err is set and the readers return defaults, so that constructors
// need not check each call.
type optionReader struct {
	intlClass       string
	values          map[string]string
	resolvedOptions [][2]any // names and values, in the order that ECMA-402 specifies
	err             error
}

var displayWidths = []string{"long", "short", "narrow"}

func (o *optionReader) recordError(err error) { o.err = cmp.Or(o.err, err) }

func (o *optionReader) has(name string) bool {
	_, ok := o.values[name]
	return ok
}

// enumOption reads an option that must have one of the allowed values.
func (o *optionReader) enumOption(name, fallback string, allowed ...string) string {
	value, ok := o.values[name]
	if slices.Contains(allowed, value) {
		return value
	}
	if ok {
		o.recordError(rangeError("Value %.80s out of range for Intl.%s options property %s", value, o.intlClass, name))
	}
	return fallback
}

// patternOption reads a case-insensitive option that must match a pattern, and returns it in lower case.
func (o *optionReader) patternOption(name string, pattern func() *regexp.Regexp) string {
	value := strings.ToLower(o.values[name])
	if o.has(name) && !pattern().MatchString(value) {
		o.recordError(rangeError("Invalid %s: %.80s", name, o.values[name]))
		return ""
	}
	return value
}

// intOption reads a number between two inclusive bounds and rounds it down.
func (o *optionReader) intOption(name string, fallback, lowest, highest int) int {
	if n, err := strconv.ParseFloat(o.values[name], 64); err == nil && n >= float64(lowest) && n <= float64(highest) {
		return int(n)
	}
	if o.has(name) {
		o.recordError(rangeError("%s value is out of range.", name))
	}
	return fallback
}

// addResolved adds a property to the resolved options, unless its value is the empty string.
func (o *optionReader) addResolved(name string, value any) {
	if value != "" {
		o.resolvedOptions = append(o.resolvedOptions, [2]any{name, value})
	}
}

// resolveEnumOption reads an option like enumOption and adds its value to the resolved options.
func (o *optionReader) resolveEnumOption(name, fallback string, allowed ...string) string {
	value := o.enumOption(name, fallback, allowed...)
	o.addResolved(name, value)
	return value
}

func rangeError(format string, args ...any) error {
	return hostcall.Errorf(hostcall.CodeRange, format, args...)
}

func typeError(format string, args ...any) error {
	return hostcall.Errorf(hostcall.CodeType, format, args...)
}
