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
	TargetedField                      = "Perigee-Cdn-Cache-Control"
	headerCDNCacheControl              = "Cdn-Cache-Control"
	headerCacheControl                 = "Cache-Control"
	maxDeltaSeconds                    = math.MaxInt32 // seconds; larger values are clamped (RFC 9111, section 1.2.2)
	deltaSecondsUnset     deltaSeconds = -1
)

// deltaSeconds is a directive's value in seconds, or deltaSecondsUnset if the directive is absent.
type deltaSeconds int64

func (d deltaSeconds) isSet() bool             { return d != deltaSecondsUnset }
func (d deltaSeconds) duration() time.Duration { return time.Duration(d) * time.Second }

// covers reports whether the directive is present and at least as long as elapsed.
func (d deltaSeconds) covers(elapsed time.Duration) bool { return d.isSet() && elapsed <= d.duration() }

// Control holds the parsed cache directives of a request or response.
type Control struct {
	NoStore, NoCache, Private, Public                             bool
	MustRevalidate, ProxyRevalidate, MustUnderstand, OnlyIfCached bool

	MaxAge, SharedMaxAge, StaleWhileRevalidate, StaleIfError, MinFresh, MaxStale deltaSeconds

	fromCDNCacheControl bool
}

// emptyCacheControl returns a Control with no directives.
func emptyCacheControl() Control {
	return Control{
		MaxAge:               deltaSecondsUnset,
		SharedMaxAge:         deltaSecondsUnset,
		StaleWhileRevalidate: deltaSecondsUnset,
		StaleIfError:         deltaSecondsUnset,
		MinFresh:             deltaSecondsUnset,
		MaxStale:             deltaSecondsUnset,
	}
}

// responseCacheControl returns the response directives that apply to this cache.
func responseCacheControl(h http.Header) Control {
	for _, name := range [...]string{TargetedField, headerCDNCacheControl} {
		if lines := h[name]; len(lines) > 0 {
			if c, ok := parseCDNCacheControl(strings.Join(lines, ", ")); ok {
				return c
			}
		}
	}
	return ParseControl(h[headerCacheControl])
}

// parseCDNCacheControl parses a targeted cache control header. An empty or invalid header is treated as absent.
func parseCDNCacheControl(s string) (Control, bool) {
	d, err := sfv.ParseDictionary(s)
	if err != nil || len(d) == 0 {
		return Control{}, false
	}
	c := emptyCacheControl()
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
		if _, isNumber := c.numericDirective(name); isNumber && item.Kind != sfv.Number {
			continue // ignore values of the wrong type
		}
		c.setDirective(name, value)
	}
	c.fromCDNCacheControl = true
	return c, true
}

// ParseControl parses Cache-Control headers. Like other caches, it is lenient: it skips malformed directives and treats
// an invalid duration as zero. If a directive is repeated, the first occurrence wins.
func ParseControl(lines []string) Control {
	c := emptyCacheControl()
	seen := map[string]bool{}
	for _, line := range lines {
		for line != "" {
			var name, value string
			name, value, line = cutDirective(line)
			if name != "" && !seen[name] {
				seen[name] = true
				c.setDirective(name, value)
			}
		}
	}
	return c
}

// cutDirective cuts the first directive off a line.
func cutDirective(line string) (name, value, rest string) {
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

// numericDirective returns the field that holds a numeric directive.
func (c *Control) numericDirective(name string) (*deltaSeconds, bool) {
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

func (c *Control) setDirective(name, value string) {
	if n, ok := c.numericDirective(name); ok {
		*n = parseDeltaSeconds(value)
		if name == "max-stale" && value == "" {
			*n = maxDeltaSeconds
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

// parseDeltaSeconds parses a number of seconds. It returns 0 for invalid input.
func parseDeltaSeconds(s string) deltaSeconds {
	if s == "" {
		return 0
	}
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return 0
		}
	}
	n, err := strconv.ParseUint(s, 10, 63)
	if err != nil || n > maxDeltaSeconds {
		return maxDeltaSeconds
	}
	return deltaSeconds(n)
}

// forbidsStale reports whether the response must never be served stale, regardless of other directives.
func (c *Control) forbidsStale() bool {
	return c.MustRevalidate || c.ProxyRevalidate || c.NoCache || c.SharedMaxAge.isSet()
}

// hasStaleWindow reports whether the response has one of the directives of RFC 5861 for serving it stale.
func (c *Control) hasStaleWindow() bool {
	return c.StaleWhileRevalidate.isSet() || c.StaleIfError.isSet()
}

// allowsSharingAuthorized reports whether a shared cache may reuse the response although its request had an Authorization
// header (RFC 9111, section 3.5).
func (c *Control) allowsSharingAuthorized() bool {
	return c.Public || c.SharedMaxAge.isSet() || c.MustRevalidate
}
