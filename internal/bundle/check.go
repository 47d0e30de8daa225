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
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Default values of the manifest's enumerations.
const (
	upstreamStaticFiles = "files"
	isolationPerRequest = "request"
	steeringModePrefer  = "prefer"
)

// Manifest limits, enforced both by the CLI and by nodes.
const (
	wasmPageSize            = 64 * perigee.KiB
	maxMemory               = 4 * perigee.GiB
	maxTriggerConcurrency   = 250 // as on Cloudflare; the primary holds each delivery in memory
	maxConcurrency          = 100_000
	maxRateLimitRequests    = 1_000_000
	minRateWindow           = perigee.Duration(time.Second)
	maxRateWindow           = perigee.Duration(24 * time.Hour)
	maxBuildCommandBytes    = 4096
	maxPathBytes            = 1024 // length limit of a file path or route path
	maxRoutes               = 100
	maxDomains              = 100_000
	maxEnvBytes             = 32 * perigee.KiB
	maxPlacementTerms       = 256 // entries in one placement list
	maxReplicas             = 100_000
	maxPlacementCallerRules = 32
	maxOutboundOrigins      = 100
	maxSecrets              = 64
	maxCacheKeyHeaders      = 16
	maxBuckets              = 32
	minBucketTTL            = perigee.Duration(time.Second)
	minBucketSize           = perigee.MiB
	maxBucketHistory        = 63
	maxTriggers             = 32
	minCronCatchUp          = perigee.Duration(time.Minute)
	maxCronCatchUp          = perigee.Duration(7 * 24 * time.Hour)
	maxTriggerRetries       = 1000
	maxTriggerBatchSize     = 1000
)

// CheckManifest validates a manifest against all rules that do not depend on cluster state. If regions is not nil, it
// also checks region and group names. The error lists every problem.
//
// The same rules apply to a manifest file and to a manifest in a signed record. An empty enumeration value means its
// default.
func CheckManifest(m *perigee.Manifest, regions *perigee.Regions) error {
	c := manifestChecker{regions: regions}
	c.checkTopLevelKeys(m)
	c.checkRoutes(m.Routes)
	c.checkRedirects(m)
	c.checkMaxDomains(m)
	c.checkLimits(&m.Limits, memoryCeiling(m))
	c.checkPlacement(&m.Placement)
	c.checkCache(&m.Cache)
	c.checkEnv(m.Env)
	c.checkBuckets(m.State)
	c.checkDatabases(m)
	c.checkBlobStores(m)
	c.checkWorkflows(m)
	c.checkObjects(m)
	c.checkStores(m)
	c.checkTriggers(m)
	c.checkCommands(m)
	c.checkPrivate(m)
	c.checkPassword(m)
	c.checkAllowedSenders(m)
	c.checkPlatformCompatKeys(m)
	c.checkEnvironment(m)
	c.checkContainer(m)
	c.checkRuntime(m)
	return c.problems.Err()
}

// CheckStoredManifest validates a manifest from a signed record. It ignores most keys that were added after 0.1. Every
// release must reach the same verdict, so it must never become stricter.
func CheckStoredManifest(m *perigee.Manifest) error {
	old := *m
	old.Fallback, old.NotFound, old.Source, old.Warm, old.State, old.On = "", "", "", "", nil, nil
	old.Account, old.Budget = "", perigee.Budget{}
	old.Private, old.AllowedCallers, old.AllowedSenders = false, nil, nil
	old.PasswordSecret, old.Routes = "", withoutRedirects(m.Routes)
	old.MaxDomains = 0
	old.Environment = perigee.Environment{}
	old.Assets, old.Include = perigee.Assets{}, nil
	old.WarmMore, old.Compatibility = nil, ""
	old.Release, old.Args, old.SQL = "", nil, nil
	old.Blobs, old.Objects, old.ObjectPlacement = nil, nil, ""
	old.Workflows, old.ReadsCookie = nil, false
	old.Container, old.Limits.CPU, old.Runtime = nil, 0, ""
	if m.Container != nil && m.Limits.Memory <= maxContainerMemory {
		old.Limits.Memory = min(m.Limits.Memory, maxMemory)
	}
	return CheckManifest(&old, nil)
}

type manifestChecker struct {
	regions  *perigee.Regions
	problems strict.Problems
}

func (c *manifestChecker) addProblem(key, format string, args ...any) {
	c.problems.Add(key, format, args...)
}

// addIfError records the result of a check of one key, if the check failed.
func (c *manifestChecker) addIfError(key string, err error) {
	if err != nil {
		c.addProblem(key, "%v", err)
	}
}

// checkTopLevelKeys checks the keys that precede the manifest's first table, and the budget.
func (c *manifestChecker) checkTopLevelKeys(m *perigee.Manifest) {
	c.addIfError("name", perigee.CheckLabel(m.Name))

	// The key compatibility names a Perigee release, which this binary must know.
	if err := manifest.CheckCompatibility(m.Compatibility); m.Compatibility != "" && err != nil {
		c.addProblem("compatibility", "%v", err)
	}

	if len(m.Build) > maxBuildCommandBytes {
		c.addProblem("build", "the command has %d bytes: use at most %d, or put it in a script", len(m.Build), maxBuildCommandBytes)
	}
	if strings.ContainsRune(m.Build, 0) {
		c.addProblem("build", "the command contains a NUL byte: remove it")
	}
	c.checkSourceOrModule(m)

	if m.Files != "" {
		c.addIfError("files", checkPath(m.Files))
	}
	if m.Health != "" {
		c.addIfError("health", checkRoutePath(m.Health))
	}

	for _, kind := range slices.Sorted(maps.Keys(m.Adopt)) {
		c.checkEmptyOrOneOf("adopt."+kind, kind, perigee.AdoptVariables, perigee.AdoptCommands, perigee.AdoptHealth,
			perigee.AdoptSchedules, perigee.AdoptTimeZone, perigee.AdoptDisk)
	}

	if err := perigee.CheckLabel(m.Account); m.Account != "" && err != nil {
		c.addProblem("account", "%v", err)
	}
	c.checkBudget(m)

	c.checkWarmUpPaths(m)
	c.checkStaticPage("fallback", m.Fallback, m)
	c.checkStaticPage("not_found", m.NotFound, m)

	c.checkEmptyOrOneOf("receipt", m.Receipt, "full", "region", "off")
	c.checkEmptyOrOneOf("replication", m.Replication, perigee.ReplicationSync, perigee.ReplicationAsync)
	c.checkEmptyOrOneOf("reads", m.Reads, "primary", "local", "strict")
	c.checkReadsCookie(m)
	c.checkObjectPlacement(m)
	c.checkEmptyOrOneOf("steer", m.Steer, "off", steeringModePrefer, "force")
	c.checkEmptyOrOneOf("isolation", m.Isolation, isolationPerRequest, "image", "fresh", "shared", "server", "single")

	c.checkUpstream(m.Next)
	c.checkOutbound(m.Outbound)
	c.checkSecrets(m)
}

// checkSourceOrModule checks the key that names the program.
func (c *manifestChecker) checkSourceOrModule(m *perigee.Manifest) {
	switch {
	case m.Source != "":
		c.checkSource(m)
	case m.Wasm == "":
		c.addProblem("wasm", "the program is missing: set source to its entry file, set wasm to its module, or add [container]")
	default:
		c.addIfError("wasm", checkPath(m.Wasm))
	}
}

// checkSource checks the keys of a function that is deployed as source code.
func (c *manifestChecker) checkSource(m *perigee.Manifest) {
	c.addIfError("source", checkPath(m.Source))
	if m.Wasm != m.Source {
		c.addProblem("wasm", "source and wasm are mutually exclusive: remove one of them")
	}
	if m.Isolation == "fresh" {
		c.addProblem("isolation", "this isolation mode is not available with source, where each request gets its own copy of the initialized program's memory: remove the key")
	}
}

// checkStaticPage checks a key that names a static file, such as fallback.
func (c *manifestChecker) checkStaticPage(key, name string, m *perigee.Manifest) {
	switch err := checkPath(name); {
	case name == "":
	case m.Files == "" || (m.Next != "" && m.Next != upstreamStaticFiles):
		c.addProblem(key, `this key requires static files: set the key files to their directory, and leave the key next at its default, "files"`)
	case err != nil:
		c.addProblem(key, "%v", err)
	}
}

// checkSecrets checks the secret names, which become environment variable names.
func (c *manifestChecker) checkSecrets(m *perigee.Manifest) {
	if len(m.Secrets) > maxSecrets {
		c.addProblem("secrets", "there are %d secrets: use at most %d", len(m.Secrets), maxSecrets)
		return
	}
	for i, name := range m.Secrets {
		key := fmt.Sprintf("secrets[%d]", i)
		_, both := m.Env[name]
		switch err := perigee.CheckEnvName(name); {
		case err != nil:
			c.addProblem(key, "%v", err)
		case slices.Index(m.Secrets, name) < i:
			c.addProblem(key, "%q is named twice: remove one", name)
		case both:
			c.addProblem(key, "%q is also defined in env: remove it there, because env values are not encrypted", name)
		}
	}
}

// checkUpstream checks the function's upstream, which is an origin, another function or the static files.
func (c *manifestChecker) checkUpstream(s string) {
	if s == "" || s == upstreamStaticFiles {
		return
	}
	r, err := origin.ParseRule(s)
	switch {
	case err != nil:
		c.addProblem("next", `%v; or use "files"`, err)
	case r.MatchSubdomains:
		c.addProblem("next", "%s contains a wildcard: name a single host", quote(s))
	case r.Scheme == origin.TCP:
		c.addProblem("next", "%s does not speak HTTP: list it under outbound, and connect from the function", quote(s))
	}
}

// checkOutbound checks the origins that the function may call.
func (c *manifestChecker) checkOutbound(list []string) {
	if len(list) > maxOutboundOrigins {
		c.addProblem("outbound", "there are %d origins: use at most %d, or cover several with a wildcard host", len(list), maxOutboundOrigins)
		return
	}
	seen := map[origin.Rule]int{}
	for i, s := range list {
		key := fmt.Sprintf("outbound[%d]", i)
		r, err := origin.ParseRule(s)
		if err != nil {
			c.addProblem(key, "%v", err)
			continue
		}
		if first, dup := seen[r]; dup {
			c.addProblem(key, "%s duplicates outbound[%d]: remove one of them", quote(s), first)
			continue
		}
		seen[r] = i
	}
}

func (c *manifestChecker) checkEmptyOrOneOf(key, value string, allowed ...string) {
	if value == "" || slices.Contains(allowed, value) {
		return
	}
	c.addProblem(key, "%s is not a valid value: use %s%s", quote(value), formatChoices(allowed), didYouMean(value, allowed))
}

func (c *manifestChecker) checkRoutes(routes []perigee.Route) {
	if len(routes) > maxRoutes {
		c.addProblem("route", "there are %d routes: use at most %d, or shorter paths that cover several", len(routes), maxRoutes)
		return
	}
	seen := map[perigee.Route]int{}
	for i, r := range routes {
		key := fmt.Sprintf("route[%d]", i)
		if r.Host != "" {
			c.addIfError(key+".host", manifest.CheckHost(r.Host))
		}
		if err := checkRoutePath(r.Path); r.Path != "" && err != nil {
			c.addProblem(key+".path", "%v", err)
		}
		if r.Path == "" {
			r.Path = "/"
		}
		r = perigee.Route{Host: r.Host, Path: r.Path}
		if first, dup := seen[r]; dup {
			c.addProblem(key, "host %q and path %q duplicate route[%d]: remove one of them", r.Host, r.Path, first)
		} else {
			seen[r] = i
		}
	}
}

// checkMaxDomains lets a private environment inherit the key, so that its code finds the binding. Nodes refuse its claims.
func (c *manifestChecker) checkMaxDomains(m *perigee.Manifest) {
	isProduction := m.Environment == perigee.Environment{}
	switch {
	case m.MaxDomains < 0 || m.MaxDomains > maxDomains:
		c.addProblem("max_domains", "%d is out of range: use 1 to %d, or remove the key", m.MaxDomains, maxDomains)
	case m.MaxDomains > 0 && m.Private && isProduction:
		c.addProblem("max_domains", "a private function has no public URL: remove the key, or remove private = true")
	}
}

func (c *manifestChecker) checkLimits(l *perigee.Limits, ceiling perigee.Bytes) {
	switch {
	case l.Memory < wasmPageSize || l.Memory > ceiling:
		c.addProblem("limits.memory", "%s is out of range: use %s to %s", l.Memory, wasmPageSize, ceiling)
	case l.Memory%wasmPageSize != 0:
		c.addProblem("limits.memory", "%s is not a whole number of Wasm pages: use a multiple of %s", l.Memory, wasmPageSize)
	}
	if l.Timeout < 0 {
		c.addProblem("limits.timeout", `%s is negative: use a time like "30s", or "0" for none`, l.Timeout)
	}
	if l.Concurrency < 0 || l.Concurrency > maxConcurrency {
		c.addProblem("limits.concurrency", "%d is out of range: use 1 to %d, or 0 to let the node decide", l.Concurrency, maxConcurrency)
	}
	c.checkRateLimit(&l.Rate)
}

func (c *manifestChecker) checkRateLimit(l *perigee.RateLimit) {
	if l.Requests < 0 || l.Requests > maxRateLimitRequests {
		c.addProblem("limits.rate.requests", "%d is out of range: use 1 to %d, or 0 for no limit", l.Requests, maxRateLimitRequests)
	}
	if l.Requests == 0 && *l != (perigee.RateLimit{}) {
		c.addProblem("limits.rate.requests", "this key is required by the other keys of limits.rate: set it, or remove them")
	}

	windowInRange := l.Per >= minRateWindow && l.Per <= maxRateWindow
	if l.Per != 0 && !windowInRange {
		c.addProblem("limits.rate.per", `%s is out of range: use "1s" to "24h"`, l.Per)
	}

	if l.Burst < 0 || l.Burst > maxRateLimitRequests {
		c.addProblem("limits.rate.burst", "%d is out of range: use 1 to %d, or 0 to use the value of requests", l.Burst, maxRateLimitRequests)
	}

	name, byHeader := strings.CutPrefix(l.Key, "header:")
	switch {
	case l.Key != "" && l.Key != "ip" && !byHeader:
		c.addProblem("limits.rate.key", `%.80q is not a valid value: use "ip" or "header:<name>"`, l.Key)
	case byHeader && !isHeaderName(name):
		c.addProblem("limits.rate.key", `%.80q is not a valid header name: use at most 64 letters, digits and "-"`, name)
	}
}

// checkCache checks the response cache settings.
func (c *manifestChecker) checkCache(m *perigee.Cache) {
	hasOtherKeys := len(m.Headers) > 0 || m.Cookies != "" || m.Heuristics
	if !m.Enabled && hasOtherKeys {
		c.addProblem("cache.enabled", "this key is required by the other keys of cache: set it to true, or remove them")
	}
	c.checkEmptyOrOneOf("cache.cookies", m.Cookies, perigee.CookiesBypass, perigee.CookiesStrip, perigee.CookiesPass)

	if len(m.Headers) > maxCacheKeyHeaders {
		c.addProblem("cache.headers", `there are %d headers: use at most %d, or "*"`, len(m.Headers), maxCacheKeyHeaders)
		return
	}
	for i, name := range m.Headers {
		key := fmt.Sprintf("cache.headers[%d]", i)
		switch {
		case name == "*" && len(m.Headers) > 1:
			c.addProblem(key, `"*" already matches all headers: remove the others`)
		case name != "*" && !isHeaderName(name):
			c.addProblem(key, `%.80q is not a valid header name: use at most 64 letters, digits and "-"`, name)
		case slices.ContainsFunc(m.Headers[:i], func(s string) bool { return strings.EqualFold(s, name) }):
			c.addProblem(key, "%q is named twice: remove one", name)
		}
	}
}

// isHeaderName reports whether s is a header name that gateways forward.
func isHeaderName(s string) bool {
	if s == "" || len(s) > 64 {
		return false
	}

	for _, c := range s {
		letter := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')
		digit := c >= '0' && c <= '9'
		if !letter && !digit && c != '-' {
			return false
		}
	}
	return true
}

func (c *manifestChecker) checkEnv(env map[string]string) {
	var total perigee.Bytes
	for name, value := range env {
		total += perigee.Bytes(len(name) + len(value) + len("=\x00"))
	}
	if total > maxEnvBytes {
		c.addProblem("env", "the environment variables' names and values have %d bytes together: use at most %s, and put the rest into files", total, maxEnvBytes)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		key := "env." + name
		switch value := env[name]; {
		case perigee.CheckEnvName(name) != nil:
			c.addProblem(key, "%v", perigee.CheckEnvName(name))
		case !utf8.ValidString(value):
			c.addProblem(key, "the value is not UTF-8: encode it, for example as base64")
		case strings.ContainsRune(value, 0):
			c.addProblem(key, "the value contains a NUL byte: remove it")
		}
	}
}

func (c *manifestChecker) checkBuckets(all map[string]perigee.Bucket) {
	if len(all) > maxBuckets {
		c.addProblem("state", "there are %d buckets: use at most %d, and group data within a bucket with keys like \"orders/17\"", len(all), maxBuckets)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		key, b := "state."+name, all[name]
		c.addIfError(key, perigee.CheckLabel(name))
		c.checkEmptyOrOneOf(key+".store", b.Store, perigee.StoreNATS)
		if b.Reads == "local" && b.Store == perigee.StoreNATS {
			c.addProblem(key+".reads", "a bucket in NATS has no copies on the nodes: remove this key or store")
		}
		if b.TTL != 0 && b.TTL < minBucketTTL {
			c.addProblem(key+".ttl", `%s is too short: use "1s" or more, or omit it to keep values forever`, b.TTL)
		}
		if b.History < 0 || b.History > maxBucketHistory {
			c.addProblem(key+".history", "%d is out of range: use 0 to %d", b.History, maxBucketHistory)
		}
		if b.Size != 0 && b.Size < minBucketSize {
			c.addProblem(key+".size", "%s is too small: use %s or more, or leave it out for no limit", b.Size, minBucketSize)
		}
	}
}

func (c *manifestChecker) checkTriggers(m *perigee.Manifest) {
	all := m.On
	if len(all) > maxTriggers {
		c.addProblem("on", "there are %d triggers: use at most %d, or let one trigger's handler do several jobs", len(all), maxTriggers)
		return
	}
	seen := map[string]int{}
	for i, t := range all {
		key := fmt.Sprintf("on[%d]", i)
		if err := checkRoutePath(t.Path); t.Path != "" && err != nil {
			c.addProblem(key+".path", "%v", err)
		}
		id, ok := "", true
		switch kinds := triggerSourceKeys(&t); {
		case len(kinds) != 1:
			c.addProblem(key, `a trigger needs exactly one source, but has %d (%s): use cron, queue, state, event or webhook, and an [[on]] for each`, len(kinds), strings.Join(kinds, ", "))
			continue
		case t.Queue != "":
			id, ok = c.checkQueueTrigger(key, &t)
		case t.Cron != "":
			id, ok = c.checkCronTrigger(key, &t)
		default:
			id, ok = c.checkEventTrigger(key, m, &t)
		}
		if !ok {
			continue
		}
		if first, dup := seen[id]; dup {
			c.addProblem(key, "this trigger duplicates on[%d]: remove one of them", first)
		} else {
			seen[id] = i
		}
	}
}

// triggerSourceKeys returns the source keys, such as cron or queue, that are set in a trigger.
func triggerSourceKeys(t *perigee.Trigger) (keys []string) {
	for _, one := range []struct{ key, value string }{{"cron", t.Cron}, {"queue", t.Queue}, {"state", t.State}, {"event", t.Event}, {"webhook", t.Webhook}} {
		if one.value != "" {
			keys = append(keys, one.key)
		}
	}
	return keys
}

// checkCronTrigger checks a cron trigger and returns an ID for detecting duplicates.
func (c *manifestChecker) checkCronTrigger(key string, t *perigee.Trigger) (id string, ok bool) {
	if t.CatchUp != 0 && (t.CatchUp < minCronCatchUp || t.CatchUp > maxCronCatchUp) {
		c.addProblem(key+".catch_up", "%s is out of range: use %s to %s", t.CatchUp, minCronCatchUp, maxCronCatchUp)
	}
	if t.Concurrency != 0 {
		c.addProblem(key+".concurrency", "a schedule has no messages to deliver concurrently: remove the key")
	}
	if t.Retry != 0 || t.Batch != 0 || t.Key != "" {
		c.addProblem(key, "retry, batch and key do not apply to cron triggers: remove them; use catch_up to limit how late a run may start")
	}
	s, err := schedule.Parse(t)
	if wrong := (*schedule.KeyError)(nil); errors.As(err, &wrong) {
		c.addProblem(key+"."+wrong.Key, "%v", wrong.Err)
		return "", false
	}
	return s.ID, true
}

// checkQueueTrigger checks a queue trigger. Queue names must be unique within a function.
func (c *manifestChecker) checkQueueTrigger(key string, t *perigee.Trigger) (id string, ok bool) {
	c.addIfError(key+".queue", perigee.CheckLabel(t.Queue))
	for _, digest := range strings.Fields(t.Key) {
		if b, err := hex.DecodeString(strings.TrimPrefix(digest, "sha256:")); err != nil || len(b) != sha256.Size || digest == hex.EncodeToString(b) {
			c.addProblem(key+".key", "%s is not a valid key digest: generate a key and its digest with `perigee queue key`", quote(digest))
		}
	}
	c.checkDeliveryOptions(key, t)
	return "queue " + t.Queue, true
}

// checkDeliveryOptions checks the retry and batch settings of a trigger that delivers messages.
func (c *manifestChecker) checkDeliveryOptions(key string, t *perigee.Trigger) {
	if t.Zone != "" || t.CatchUp != 0 {
		c.addProblem(key, "zone and catch_up apply only to cron triggers: remove them")
	}
	if t.Retry < perigee.NoRetry || t.Retry > maxTriggerRetries {
		c.addProblem(key+".retry", "%d is out of range: use 0 to %d, or leave it out for %d", t.Retry, maxTriggerRetries, perigee.DefaultRetry)
	}
	if t.Concurrency < 0 || t.Concurrency > maxTriggerConcurrency {
		c.addProblem(key+".concurrency", "%d is out of range: use 1 to %d, or leave it out for the default", t.Concurrency, maxTriggerConcurrency)
	}
	if t.Batch < 0 || t.Batch > maxTriggerBatchSize {
		c.addProblem(key+".batch", "%d is out of range: use 1 to %d, or leave it out to disable batching", t.Batch, maxTriggerBatchSize)
	}
}

// checkPath returns an error unless s is a relative path inside the manifest's directory.
func checkPath(s string) error {
	clean := cleanPath(s)
	switch {
	case s == "":
		return fmt.Errorf("the path is missing: name a file below the directory of %s", ManifestName)
	case len(s) > maxPathBytes:
		return fmt.Errorf("the path has %d bytes: use at most %d", len(s), maxPathBytes)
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
	case len(s) > maxPathBytes:
		return fmt.Errorf("the path has %d bytes: use at most %d", len(s), maxPathBytes)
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
