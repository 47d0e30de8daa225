package edgeproxy

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/perigee-edge/perigee"
)

// headerReplayCache accompanies headerReplay, and lets the gateway send similar requests straight to the same target.
const headerReplayCache = "Perigee-Replay-Cache"

// Limits of a function's remembered replays on one gateway. The last two bound the work of a lookup.
const (
	maxReplayCacheAge     = time.Hour
	maxRememberedReplays  = 4096
	maxReplayPatternDepth = 8 // slashes before a "*"
	maxReplaySelectors    = 4
)

// replayRule is a parsed headerReplayCache.
type replayRule struct {
	pattern  string // a path, or a prefix that ends in "/*"
	selector replaySelector
	maxAge   time.Duration
}

// replaySelector names a cookie or a header whose value must match too. The zero value names none.
type replaySelector struct{ cookie, header string }

// parseReplayRule parses "PATTERN; max-age=SECONDS", optionally with "; cookie=NAME" or "; header=NAME".
func parseReplayRule(s string) (replayRule, error) {
	parts := strings.Split(s, ";")
	rule := replayRule{pattern: strings.TrimSpace(parts[0])}
	if !strings.HasPrefix(rule.pattern, "/") || strings.Contains(strings.TrimSuffix(rule.pattern, "/*"), "*") {
		return rule, errors.New(`it must begin with a path, which may end in "/*"`)
	}
	if strings.HasSuffix(rule.pattern, "*") && strings.Count(rule.pattern, "/") > maxReplayPatternDepth {
		return rule, fmt.Errorf(`more than %d slashes precede the "*"`, maxReplayPatternDepth)
	}
	for _, part := range parts[1:] {
		name, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		mayName := rule.selector == replaySelector{} && httpguts.ValidHeaderFieldName(value)
		switch {
		case name == "max-age":
			seconds, _ := strconv.ParseUint(value, 10, 32) // 0 or too large if invalid
			rule.maxAge = time.Duration(seconds) * time.Second
		case name == "cookie" && mayName:
			rule.selector.cookie = strings.Clone(value)
		case name == "header" && mayName:
			rule.selector.header = http.CanonicalHeaderKey(strings.Clone(value))
		default:
			return rule, fmt.Errorf("the parameter %.40q is not max-age, or a single cookie or header", strings.TrimSpace(part))
		}
	}
	if rule.maxAge <= 0 || rule.maxAge > maxReplayCacheAge {
		return rule, fmt.Errorf("max-age must be from 1 to %.0f seconds", maxReplayCacheAge.Seconds())
	}
	return rule, nil
}

// replayPatterns returns the patterns that cover a path, the most specific first. A prefix does not cover a path with dot
// segments, which the function may resolve to somewhere else.
func replayPatterns(p string) []string {
	var patterns []string
	if clean := path.Clean(p); (clean == p || clean+"/" == p) && !strings.Contains(strings.ToLower(p), "%2e") {
		for i := 0; i < len(p) && len(patterns) < maxReplayPatternDepth; i++ {
			if p[i] == '/' {
				patterns = append(patterns, p[:i+1]+"*")
			}
		}
	}
	patterns = append(patterns, p)
	slices.Reverse(patterns)
	return patterns
}

// replayKey is a digest, so that an entry has a fixed size and holds no session's cookie.
type replayKey [sha256.Size]byte

// replayKeyFor identifies the requests that a rule treats like this one. With the revision in the key, a deploy forgets them.
func (v *requestState) replayKeyFor(pattern string, s replaySelector) replayKey {
	return sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q %q %q %q",
		v.fn.Live.ID, v.host, v.clientRequest.Method, v.meta.clientRegion, v.meta.country, pattern, s, v.selectedValues(s)))
}

// selectedValues returns the values of a selector's cookie or header as the function's first run sees them. It cannot use
// outRequest, whose headers a guest may have changed.
func (v *requestState) selectedValues(s replaySelector) (values []string) {
	if s == (replaySelector{}) {
		return nil
	}
	h := v.headersForFunction()
	if s.header != "" {
		first := v.meta
		first.replayedFrom, first.database = "", ""
		first.addGuestHeaders(h, v.proxy.cfg.Region, v.clientRequest.Host)
		return h[s.header]
	}
	// Package http skips cookies with JSON or non-ASCII values, which browsers send and functions read.
	for _, line := range h["Cookie"] {
		for cookie := range strings.SplitSeq(line, ";") {
			if name, value, _ := strings.Cut(cookie, "="); strings.TrimSpace(name) == s.cookie {
				values = append(values, value)
			}
		}
	}
	return values
}

// rememberedReplay is where a function has sent earlier requests.
type rememberedReplay struct {
	key     replayKey
	target  string         // the value of headerReplay
	from    perigee.Region // where the function asked
	expires time.Time
}

// replayCache holds the remembered replays of one function. The zero value is empty, and it is safe for concurrent use.
type replayCache struct {
	mu        sync.RWMutex
	selectors []replaySelector // those in use, oldest first; replaced, never modified
	entries   map[replayKey]rememberedReplay
}

// find returns the remembered replay that applies to a request.
func (c *replayCache) find(v *requestState) (rememberedReplay, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if len(c.entries) == 0 {
		return rememberedReplay{}, false
	}
	for _, pattern := range replayPatterns(v.clientRequest.URL.EscapedPath()) {
		for _, s := range c.selectors {
			if e, ok := c.entries[v.replayKeyFor(pattern, s)]; ok && time.Now().Before(e.expires) {
				return e, true
			}
		}
	}
	return rememberedReplay{}, false
}

// remember adds an entry. It also looks at a few random ones, and drops those that have expired or exceed the limit.
func (c *replayCache) remember(e rememberedReplay, s replaySelector, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.selectors, s) {
		c.selectors = append(slices.Clone(c.selectors[max(0, len(c.selectors)+1-maxReplaySelectors):]), s)
	}
	if c.entries == nil {
		c.entries = map[replayKey]rememberedReplay{}
	}
	looked := 0
	for key, old := range c.entries {
		if !now.Before(old.expires) || len(c.entries) >= maxRememberedReplays {
			delete(c.entries, key)
		}
		looked++
		if looked == 4 {
			break
		}
	}
	c.entries[e.key] = e
}

func (c *replayCache) forget(key replayKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.entries, key)
}
