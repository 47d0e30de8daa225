package cache

import (
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/sfv"
)

// Targeted cache control headers (RFC 9213). The first one that is present and valid overrides Cache-Control and
// Expires. TargetedField applies only to this gateway and is not sent to clients.
const (
	TargetedField         = "Perigee-Cdn-Cache-Control"
	targetedForCDNs       = "Cdn-Cache-Control"
	fieldControl          = "Cache-Control"
	maxDelta              = math.MaxInt32 // seconds; larger values are clamped (RFC 9111, section 1.2.2)
	unset           delta = -1
)

// delta is a directive's value in seconds, or unset if the directive is absent.
type delta int64

func (d delta) isSet() bool         { return d != unset }
func (d delta) time() time.Duration { return time.Duration(d) * time.Second }

// Control holds the parsed cache directives of a request or response.
type Control struct {
	NoStore, NoCache, Private, Public                             bool
	MustRevalidate, ProxyRevalidate, MustUnderstand, OnlyIfCached bool

	MaxAge, SharedMaxAge, StaleWhileRevalidate, StaleIfError, MinFresh, MaxStale delta

	targeted bool
}

// emptyControl returns a Control with no directives.
func emptyControl() Control {
	return Control{MaxAge: unset, SharedMaxAge: unset, StaleWhileRevalidate: unset, StaleIfError: unset, MinFresh: unset, MaxStale: unset}
}

// controlOf returns the response directives that apply to this cache.
func controlOf(h http.Header) Control {
	for _, name := range [...]string{TargetedField, targetedForCDNs} {
		if lines := h[name]; len(lines) > 0 {
			if c, ok := parseTargeted(strings.Join(lines, ", ")); ok {
				return c
			}
		}
	}
	return ParseControl(h[fieldControl])
}

// parseTargeted parses a targeted cache control header. An empty or invalid header is treated as absent.
func parseTargeted(s string) (Control, bool) {
	d, err := sfv.ParseDictionary(s)
	if err != nil || len(d) == 0 {
		return Control{}, false
	}
	c := emptyControl()
	for name, item := range d {
		value := ""
		switch item.Kind {
		case sfv.False:
			continue
		case sfv.Number:
			value = strconv.FormatFloat(item.Number, 'f', -1, 64)
		case sfv.Text:
			value = item.Text
		}
		if _, isNumber := c.number(name); isNumber && item.Kind != sfv.Number {
			continue // ignore values of the wrong type
		}
		c.set(name, value)
	}
	c.targeted = true
	return c, true
}

// ParseControl parses Cache-Control headers. Like other caches, it is lenient: it skips malformed directives and treats
// an invalid duration as zero. If a directive is repeated, the first occurrence wins.
func ParseControl(lines []string) Control {
	c := emptyControl()
	seen := map[string]bool{}
	for _, line := range lines {
		for line != "" {
			var name, value string
			name, value, line = directive(line)
			if name != "" && !seen[name] {
				seen[name] = true
				c.set(name, value)
			}
		}
	}
	return c
}

// directive cuts the first directive off a line.
func directive(line string) (name, value, rest string) {
	end := 0
	for end < len(line) && line[end] != ',' && line[end] != '=' {
		end++
	}
	name = strings.ToLower(strings.Trim(line[:end], " \t"))
	if end == len(line) || line[end] == ',' {
		return name, "", line[min(end+1, len(line)):]
	}
	line = line[end+1:]
	quoted, i := strings.HasPrefix(line, `"`), 0
	for i < len(line) && (line[i] != ',' || quoted) {
		switch {
		case i > 0 && line[i] == '"' && quoted:
			quoted = false
		case line[i] == '\\' && quoted:
			i++
		}
		i++
	}
	i = min(i, len(line))
	value = strings.Trim(line[:i], " \t")
	if len(value) > 1 && value[0] == '"' && value[len(value)-1] == '"' {
		value = value[1 : len(value)-1]
	}
	return name, value, line[min(i+1, len(line)):]
}

// number returns the field that holds a numeric directive.
func (c *Control) number(name string) (*delta, bool) {
	switch name {
	case "max-age":
		return &c.MaxAge, true
	case "s-maxage":
		return &c.SharedMaxAge, true
	case "stale-while-revalidate":
		return &c.StaleWhileRevalidate, true
	case "stale-if-error":
		return &c.StaleIfError, true
	case "min-fresh":
		return &c.MinFresh, true
	case "max-stale":
		return &c.MaxStale, true
	}
	return nil, false
}

func (c *Control) set(name, value string) {
	if n, ok := c.number(name); ok {
		*n = parseDelta(value)
		if name == "max-stale" && value == "" {
			*n = maxDelta
		}
		return
	}
	switch name {
	case "no-store":
		c.NoStore = true
	case "no-cache": // revalidate the whole response, even if header names are listed
		c.NoCache = true
	case "private": // store nothing, even if header names are listed
		c.Private = true
	case "public":
		c.Public = true
	case "must-revalidate":
		c.MustRevalidate = true
	case "proxy-revalidate":
		c.ProxyRevalidate = true
	case "must-understand":
		c.MustUnderstand = true
	case "only-if-cached":
		c.OnlyIfCached = true
	}
}

// parseDelta parses a number of seconds. It returns 0 for invalid input.
func parseDelta(s string) delta {
	if s == "" {
		return 0
	}
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return 0
		}
	}
	n, err := strconv.ParseUint(s, 10, 63)
	if err != nil || n > maxDelta {
		return maxDelta
	}
	return delta(n)
}

// forbidsStale reports whether the response must never be served stale, regardless of other directives.
func (c *Control) forbidsStale() bool {
	return c.MustRevalidate || c.ProxyRevalidate || c.NoCache || c.SharedMaxAge.isSet()
}
