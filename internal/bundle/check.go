package bundle

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/origin"
	"github.com/perigee-edge/perigee/internal/strict"
	"github.com/perigee-edge/perigee/schedule"
)

// Default values of the manifest's enumerations.
const (
	nextFiles        = "files"
	isolationRequest = "request"
	steerPrefer      = "prefer"
)

// Manifest limits, enforced both by the CLI and by nodes.
const (
	wasmPage       = 64 * perigee.KiB
	maxMemory      = 4 * perigee.GiB
	maxConcurrency = 100_000
	maxRate        = 1_000_000
	minRatePer     = perigee.Duration(time.Second)
	maxRatePer     = perigee.Duration(24 * time.Hour)
	maxBuild       = 4096 // bytes
	maxPath        = 1024 // bytes, of a file or a route
	maxRoutes      = 100
	maxEnv         = 32 * perigee.KiB
	maxTerms       = 256 // entries in one placement list
	maxHolders     = 100_000
	maxCallerRules = 32
	maxOutbound    = 100
	maxSecrets     = 64
	maxKeyed       = 16
	maxBuckets     = 32
	minTTL         = perigee.Duration(time.Second)
	minBucket      = perigee.MiB
	maxHistory     = 63
	maxTriggers    = 32
	minCatchUp     = perigee.Duration(time.Minute)
	maxCatchUp     = perigee.Duration(7 * 24 * time.Hour)
	maxRetry       = 1000
	maxBatch       = 1000
)

// CheckManifest validates a manifest against all rules that do not depend on cluster state. If regions is not nil, it
// also checks region and group names. The error lists every problem.
//
// The same rules apply to a manifest file and to a manifest in a signed record. An empty enumeration value means its
// default.
func CheckManifest(m *perigee.Manifest, regions *perigee.Regions) error {
	c := checker{regions: regions}
	c.identity(m)
	c.routes(m.Routes)
	c.limits(&m.Limits)
	c.policy(&m.Placement)
	c.cache(&m.Cache)
	c.env(m.Env)
	c.state(m.State)
	c.on(m)
	c.platform(m)
	return c.problems.Err()
}

// CheckRecorded validates a manifest from a signed record. It ignores keys that earlier releases do not know, so that
// every node in a mixed-version cluster reaches the same verdict.
func CheckRecorded(m *perigee.Manifest) error {
	old := *m
	old.Fallback, old.NotFound, old.Source, old.Warm, old.State, old.On = "", "", "", "", nil, nil
	old.Account, old.Budget = "", perigee.Budget{}
	old.Assets, old.Include = perigee.Assets{}, nil
	return CheckManifest(&old, nil)
}

type checker struct {
	regions  *perigee.Regions
	problems strict.Problems
}

func (c *checker) add(key, format string, args ...any) { c.problems.Add(key, format, args...) }

func (c *checker) identity(m *perigee.Manifest) {
	if err := perigee.CheckLabel(m.Name); err != nil {
		c.add("name", "%v", err)
	}
	if len(m.Build) > maxBuild {
		c.add("build", "the command has %d bytes: use at most %d, or put it in a script", len(m.Build), maxBuild)
	}
	if strings.ContainsRune(m.Build, 0) {
		c.add("build", "the command contains a NUL byte: remove it")
	}
	if m.Source != "" {
		c.source(m)
	} else if err := checkPath(m.Wasm); err != nil {
		c.add("wasm", "%v", err)
	}
	if m.Files != "" {
		if err := checkPath(m.Files); err != nil {
			c.add("files", "%v", err)
		}
	}
	if m.Health != "" {
		if err := checkRoutePath(m.Health); err != nil {
			c.add("health", "%v", err)
		}
	}
	if err := perigee.CheckLabel(m.Account); m.Account != "" && err != nil {
		c.add("account", "%v", err)
	}
	c.budget(m)
	c.warmUp(m)
	c.page("fallback", m.Fallback, m)
	c.page("not_found", m.NotFound, m)
	c.choice("receipt", m.Receipt, "full", "region", "off")
	c.choice("steer", m.Steer, "off", steerPrefer, "force")
	c.choice("isolation", m.Isolation, isolationRequest, "image", "fresh", "shared")
	c.next(m.Next)
	c.outbound(m.Outbound)
	c.secrets(m)
}

// warmUp checks the path of the warm-up request.
func (c *checker) warmUp(m *perigee.Manifest) {
	if m.Warm == "" {
		return
	}
	if m.Source == "" {
		c.add("warm", "warm requires source: remove it")
	} else if err := checkRoutePath(m.Warm); err != nil {
		c.add("warm", "%v", err)
	}
}

// source checks the keys of a function that is deployed as source code.
func (c *checker) source(m *perigee.Manifest) {
	if err := checkPath(m.Source); err != nil {
		c.add("source", "%v", err)
	}
	if m.Wasm != m.Source {
		c.add("wasm", "source and wasm are mutually exclusive: remove one of them")
	}
	if m.Isolation == "fresh" || m.Isolation == "shared" {
		c.add("isolation", "this mode is not available with source, where each request gets its own copy of the initialized program's memory: remove the key")
	}
}

// page checks a key that names a static file, such as fallback.
func (c *checker) page(key, name string, m *perigee.Manifest) {
	switch err := checkPath(name); {
	case name == "":
	case m.Files == "" || m.Next != "" && m.Next != nextFiles:
		c.add(key, `this key requires static files: name their directory in files, and leave next at "files"`)
	case err != nil:
		c.add(key, "%v", err)
	}
}

// secrets checks the secret names, which become environment variable names.
func (c *checker) secrets(m *perigee.Manifest) {
	if len(m.Secrets) > maxSecrets {
		c.add("secrets", "there are %d secrets: use at most %d", len(m.Secrets), maxSecrets)
		return
	}
	for i, name := range m.Secrets {
		key := fmt.Sprintf("secrets[%d]", i)
		_, both := m.Env[name]
		switch err := perigee.CheckEnvName(name); {
		case err != nil:
			c.add(key, "%v", err)
		case slices.Index(m.Secrets, name) < i:
			c.add(key, "%q is named twice: remove one", name)
		case both:
			c.add(key, "%q is also defined in env: remove it there, because env values are not encrypted", name)
		}
	}
}

// next checks the function's upstream, which is an origin, another function or the static files.
func (c *checker) next(s string) {
	if s == "" || s == nextFiles {
		return
	}
	r, err := origin.ParseRule(s)
	switch {
	case err != nil:
		c.add("next", `%v; or use "files"`, err)
	case r.Below:
		c.add("next", "%s contains a wildcard: name a single host", quote(s))
	case r.Scheme == origin.TCP:
		c.add("next", "%s does not speak HTTP: list it under outbound, and connect from the function", quote(s))
	}
}

// outbound checks the origins that the function may call. There is deliberately no allow-all entry, because a
// compromised handler could abuse it.
func (c *checker) outbound(list []string) {
	if len(list) > maxOutbound {
		c.add("outbound", "there are %d origins: use at most %d, or one with a *", len(list), maxOutbound)
		return
	}
	seen := map[origin.Rule]int{}
	for i, s := range list {
		key := fmt.Sprintf("outbound[%d]", i)
		r, err := origin.ParseRule(s)
		if err != nil {
			c.add(key, "%v", err)
			continue
		}
		if first, dup := seen[r]; dup {
			c.add(key, "%s duplicates outbound[%d]: remove one of them", quote(s), first)
			continue
		}
		seen[r] = i
	}
}

// choice checks that value is empty or one of the allowed values.
func (c *checker) choice(key, value string, allowed ...string) {
	if value == "" || slices.Contains(allowed, value) {
		return
	}
	c.add(key, "%s is not a valid value: use %s%s", quote(value), list(allowed), didYouMean(value, allowed))
}

func (c *checker) routes(routes []perigee.Route) {
	if len(routes) > maxRoutes {
		c.add("route", "there are %d routes: use at most %d, or shorter paths that cover several", len(routes), maxRoutes)
		return
	}
	seen := map[perigee.Route]int{}
	for i, r := range routes {
		key := fmt.Sprintf("route[%d]", i)
		if r.Host != "" {
			if err := perigee.CheckHost(r.Host); err != nil {
				c.add(key+".host", "%v", err)
			}
		}
		if err := checkRoutePath(r.Path); r.Path != "" && err != nil {
			c.add(key+".path", "%v", err)
		}
		if r.Path == "" {
			r.Path = "/"
		}
		r.StripPrefix = false
		if first, dup := seen[r]; dup {
			c.add(key, "host %q and path %q duplicate route[%d]: remove one of them", r.Host, r.Path, first)
		} else {
			seen[r] = i
		}
	}
}

func (c *checker) limits(l *perigee.Limits) {
	switch {
	case l.Memory < wasmPage || l.Memory > maxMemory:
		c.add("limits.memory", "%s is out of range: use %s to %s", l.Memory, wasmPage, maxMemory)
	case l.Memory%wasmPage != 0:
		c.add("limits.memory", "%s is not a whole number of Wasm pages: use a multiple of %s", l.Memory, wasmPage)
	}
	if l.Timeout < 0 {
		c.add("limits.timeout", `%s is negative: use a time like "30s", or "0" for none`, l.Timeout)
	}
	if l.Concurrency < 0 || l.Concurrency > maxConcurrency {
		c.add("limits.concurrency", "%d is out of range: use 1 to %d, or 0 to let the node decide", l.Concurrency, maxConcurrency)
	}
	c.rate(&l.Rate)
}

func (c *checker) rate(l *perigee.RateLimit) {
	if l.Requests < 0 || l.Requests > maxRate {
		c.add("limits.rate.requests", "%d is out of range: use 1 to %d, or 0 for no limit", l.Requests, maxRate)
	}
	if l.Requests == 0 && *l != (perigee.RateLimit{}) {
		c.add("limits.rate.requests", "required by the other keys of limits.rate: set it, or remove them")
	}
	if l.Per < 0 || l.Per > maxRatePer || l.Per > 0 && l.Per < minRatePer {
		c.add("limits.rate.per", `%s is out of range: use "1s" to "24h"`, l.Per)
	}
	if l.Burst < 0 || l.Burst > maxRate {
		c.add("limits.rate.burst", "%d is out of range: use 1 to %d, or 0 to use the value of requests", l.Burst, maxRate)
	}
	name, field := strings.CutPrefix(l.Key, "header:")
	switch {
	case l.Key != "" && l.Key != "ip" && !field:
		c.add("limits.rate.key", `%.80q is not a valid value: use "ip" or "header:<name>"`, l.Key)
	case field && !isHeaderName(name):
		c.add("limits.rate.key", `%.80q is not a valid header name: use at most 64 letters, digits and "-"`, name)
	}
}

// cache checks the response cache settings.
func (c *checker) cache(m *perigee.Cache) {
	if !m.Enabled && (len(m.Headers) > 0 || m.Cookies != "" || m.Heuristics) {
		c.add("cache.enabled", "required by the other keys of cache: set it to true, or remove them")
	}
	c.choice("cache.cookies", m.Cookies, perigee.CookiesBypass, perigee.CookiesStrip, perigee.CookiesPass)
	if len(m.Headers) > maxKeyed {
		c.add("cache.headers", `there are %d headers: use at most %d, or "*"`, len(m.Headers), maxKeyed)
		return
	}
	for i, name := range m.Headers {
		key := fmt.Sprintf("cache.headers[%d]", i)
		switch {
		case name == "*" && len(m.Headers) > 1:
			c.add(key, `"*" already matches all headers: remove the others`)
		case name != "*" && !isHeaderName(name):
			c.add(key, `%.80q is not a valid header name: use at most 64 letters, digits and "-"`, name)
		case slices.ContainsFunc(m.Headers[:i], func(s string) bool { return strings.EqualFold(s, name) }):
			c.add(key, "%q is named twice: remove one", name)
		}
	}
}

// isHeaderName reports whether s is a header name that gateways forward.
func isHeaderName(s string) bool {
	if s == "" || len(s) > 64 {
		return false
	}
	for _, c := range s {
		if !(c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-') {
			return false
		}
	}
	return true
}

func (c *checker) env(env map[string]string) {
	var total perigee.Bytes
	for name, value := range env {
		total += perigee.Bytes(len(name) + len(value) + len("=\x00"))
	}
	if total > maxEnv {
		c.add("env", "names and values have %d bytes together: use at most %s, and put the rest into files", total, maxEnv)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		key := "env." + name
		switch value := env[name]; {
		case perigee.CheckEnvName(name) != nil:
			c.add(key, "%v", perigee.CheckEnvName(name))
		case !utf8.ValidString(value):
			c.add(key, "the value is not UTF-8: encode it, for example as base64")
		case strings.ContainsRune(value, 0):
			c.add(key, "the value contains a NUL byte: remove it")
		}
	}
}

// state checks the buckets.
func (c *checker) state(all map[string]perigee.Bucket) {
	if len(all) > maxBuckets {
		c.add("state", "there are %d buckets: use at most %d, and group data within a bucket with keys like \"orders/17\"", len(all), maxBuckets)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		key, b := "state."+name, all[name]
		if err := perigee.CheckLabel(name); err != nil {
			c.add(key, "%v", err)
		}
		c.choice(key+".store", b.Store, perigee.StoreNATS)
		if b.TTL != 0 && b.TTL < minTTL {
			c.add(key+".ttl", `%s is too short: use "1s" or more, or leave it out to keep values for ever`, b.TTL)
		}
		if b.History < 0 || b.History > maxHistory {
			c.add(key+".history", "%d is out of range: use 0 to %d", b.History, maxHistory)
		}
		if b.Size != 0 && b.Size < minBucket {
			c.add(key+".size", "%s is too small: use %s or more, or leave it out for no limit", b.Size, minBucket)
		}
	}
}

// on checks the triggers.
func (c *checker) on(m *perigee.Manifest) {
	all := m.On
	if len(all) > maxTriggers {
		c.add("on", "there are %d triggers: use at most %d, or a path that does several things", len(all), maxTriggers)
		return
	}
	seen := map[string]int{}
	for i, t := range all {
		key := fmt.Sprintf("on[%d]", i)
		if err := checkRoutePath(t.Path); t.Path != "" && err != nil {
			c.add(key+".path", "%v", err)
		}
		id, ok := "", true
		switch kinds := sources(&t); {
		case len(kinds) != 1:
			c.add(key, `a trigger needs exactly one source, but has %d (%s): use cron, queue, state, event or webhook, and an [[on]] for each`, len(kinds), strings.Join(kinds, ", "))
			continue
		case t.Queue != "":
			id, ok = c.onQueue(key, &t)
		case t.Cron != "":
			id, ok = c.onCron(key, &t)
		default:
			id, ok = c.onEvent(key, m, &t)
		}
		if !ok {
			continue
		}
		if first, dup := seen[id]; dup {
			c.add(key, "duplicates on[%d]: remove one of them", first)
		} else {
			seen[id] = i
		}
	}
}

// sources returns the source keys, such as cron or queue, that are set in a trigger.
func sources(t *perigee.Trigger) (keys []string) {
	for _, one := range []struct{ key, value string }{{"cron", t.Cron}, {"queue", t.Queue}, {"state", t.State}, {"event", t.Event}, {"webhook", t.Webhook}} {
		if one.value != "" {
			keys = append(keys, one.key)
		}
	}
	return keys
}

// onCron checks a cron trigger and returns an ID for detecting duplicates.
func (c *checker) onCron(key string, t *perigee.Trigger) (id string, ok bool) {
	if t.CatchUp != 0 && (t.CatchUp < minCatchUp || t.CatchUp > maxCatchUp) {
		c.add(key+".catch_up", "%s is out of range: use %s to %s", t.CatchUp, minCatchUp, maxCatchUp)
	}
	if t.Retry != 0 || t.Batch != 0 || t.Key != "" {
		c.add(key, "retry, batch and key do not apply to cron triggers: remove them; use catch_up to limit how late a run may start")
	}
	s, err := schedule.Parse(t)
	if wrong := (*schedule.KeyError)(nil); errors.As(err, &wrong) {
		c.add(key+"."+wrong.Key, "%v", wrong.Err)
		return "", false
	}
	return s.ID, true
}

// onQueue checks a queue trigger. Queue names must be unique within a function.
func (c *checker) onQueue(key string, t *perigee.Trigger) (id string, ok bool) {
	if err := perigee.CheckLabel(t.Queue); err != nil {
		c.add(key+".queue", "%v", err)
	}
	for _, digest := range strings.Fields(t.Key) {
		if b, err := hex.DecodeString(strings.TrimPrefix(digest, "sha256:")); err != nil || len(b) != sha256.Size || digest == hex.EncodeToString(b) {
			c.add(key+".key", "%s is not a valid key digest: generate a key and its digest with `perigee queue key`", quote(digest))
		}
	}
	c.onMessages(key, t)
	return "queue " + t.Queue, true
}

// onMessages checks the keys of a trigger that gets messages.
func (c *checker) onMessages(key string, t *perigee.Trigger) {
	if t.Zone != "" || t.CatchUp != 0 {
		c.add(key, "zone and catch_up apply only to cron triggers: remove them")
	}
	if t.Retry < perigee.NoRetry || t.Retry > maxRetry {
		c.add(key+".retry", "%d is out of range: use 0 to %d, or leave it out for %d", t.Retry, maxRetry, perigee.DefaultRetry)
	}
	if t.Batch < 0 || t.Batch > maxBatch {
		c.add(key+".batch", "%d is out of range: use 1 to %d, or leave it out to disable batching", t.Batch, maxBatch)
	}
}

// checkPath returns an error unless s is a relative path inside the manifest's directory.
func checkPath(s string) error {
	clean := cleanPath(s)
	switch {
	case s == "":
		return fmt.Errorf("the path is missing: name a file below the directory of %s", ManifestName)
	case len(s) > maxPath:
		return fmt.Errorf("the path has %d bytes: use at most %d", len(s), maxPath)
	case strings.ContainsFunc(s, isInvalidPathRune):
		return fmt.Errorf("path %s contains a backslash or an unprintable character: use '/' and printable ones", quote(s))
	case !fs.ValidPath(clean) || clean == ".":
		return fmt.Errorf("path %s: use a relative path below the directory of %s, without '..'", quote(s), ManifestName)
	}
	return nil
}

// cleanPath removes a leading "./" and a trailing "/".
func cleanPath(s string) string { return strings.TrimSuffix(strings.TrimPrefix(s, "./"), "/") }

// checkRoutePath validates a route's path. Routes match the decoded request path, so '%' would be literal and is
// rejected to avoid confusion.
func checkRoutePath(s string) error {
	switch {
	case len(s) > maxPath:
		return fmt.Errorf("the path has %d bytes: use at most %d", len(s), maxPath)
	case !strings.HasPrefix(s, "/"):
		return fmt.Errorf("path %s does not start with '/': write %s", quote(s), quote("/"+s))
	case strings.Contains(s, "//"):
		return fmt.Errorf("path %s contains '//': use single slashes", quote(s))
	case strings.ContainsAny(s, "?#"):
		return fmt.Errorf("path %s contains '?' or '#': routes match paths only, so remove the query or fragment", quote(s))
	case strings.Contains(s, "%"):
		return fmt.Errorf("path %s contains '%%': write the character itself, without percent-encoding", quote(s))
	case strings.ContainsFunc(s, isInvalidPathRune):
		return fmt.Errorf("path %s contains a backslash or an unprintable character: use '/' and printable ones", quote(s))
	}
	for segment := range strings.SplitSeq(s, "/") {
		if segment == "." || segment == ".." {
			return fmt.Errorf("path %s contains a segment %q, which clients normalize away: remove it", quote(s), segment)
		}
	}
	return nil
}

// isInvalidPathRune reports whether r is a backslash, unprintable or invalid UTF-8.
func isInvalidPathRune(r rune) bool { return r == '\\' || r == utf8.RuneError || !unicode.IsPrint(r) }
