package bundle

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/origin"
	"github.com/perigee-edge/perigee/internal/cluster/redirect"
	"github.com/perigee-edge/perigee/internal/cluster/routehost"
	"github.com/perigee-edge/perigee/internal/cluster/spin"
	"github.com/perigee-edge/perigee/internal/cluster/storekind"
	"github.com/perigee-edge/perigee/internal/cluster/storename"
	"github.com/perigee-edge/perigee/schedule"
)

// manifestKeyLevels lists the manifest keys added since the first release, in level order. A node at a lower level
// would ignore them and behave differently from its peers.
var manifestKeyLevels = []struct {
	level uint32 // see package feature
	key   string
	used  func(*perigee.Manifest) bool
}{
	{1, "fallback", func(m *perigee.Manifest) bool { return m.Fallback != "" }},
	{1, "not_found", func(m *perigee.Manifest) bool { return m.NotFound != "" }},
	{1, "route[].strip_prefix", func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(m.Routes, func(r perigee.Route) bool { return r.StripPrefix })
	}},
	{1, `next or outbound with "h2c://"`, func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(append([]string{m.Next}, m.Outbound...), func(s string) bool { return strings.HasPrefix(s, origin.HTTP2+"://") })
	}},
	{2, "account", func(m *perigee.Manifest) bool { return m.Account != "" }},
	{2, "budget", func(m *perigee.Manifest) bool { return m.Budget != perigee.Budget{} }},
	{2, "state", func(m *perigee.Manifest) bool { return len(m.State) > 0 }},
	{2, `outbound with "tcp://"`, func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(m.Outbound, func(s string) bool { return strings.HasPrefix(s, origin.TCP+"://") })
	}},
	{2, "on", func(m *perigee.Manifest) bool { return len(m.On) > 0 }},
	{2, "source", func(m *perigee.Manifest) bool { return m.Source != "" }},
	{3, "state.*.store", func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(m.State)), func(b perigee.Bucket) bool { return b.Store != "" })
	}},
	{4, engineManifestKey, func(m *perigee.Manifest) bool {
		if strings.HasSuffix(m.Source, ".py") {
			return m.Engine.String() == embeddedPythonEngineDigest
		}
		return !m.Engine.IsZero() && m.Engine.String() != firstJavaScriptEngineDigest
	}},
	{4, "on[].cron with a shorthand such as @daily or */24", func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return schedule.Expand(t.Cron) != t.Cron })
	}},
	{4, "on[] with prefixes or paths that differ only in punctuation or non-ASCII letters", func(m *perigee.Manifest) bool {
		return !slices.EqualFunc(m.On, m.QueueNames(), func(t perigee.Trigger, name string) bool { return t.Line() == name })
	}},
	{4, "assets", func(m *perigee.Manifest) bool { return !m.Assets.IsZero() }},
	{5, "replication", func(m *perigee.Manifest) bool { return m.Replication != "" }},
	{6, "private", func(m *perigee.Manifest) bool { return m.Private }},
	{6, "environments (--env and --preview)", func(m *perigee.Manifest) bool { return m.Environment != perigee.Environment{} }},
	{6, "warm with several paths", func(m *perigee.Manifest) bool { return len(m.WarmMore) > 0 }},
	{6, `isolation = "shared" with source`, func(m *perigee.Manifest) bool { return m.Source != "" && m.Isolation == "shared" }},
	{7, `outbound with "*"`, func(m *perigee.Manifest) bool {
		return slices.Contains(m.Outbound, origin.AnyHost) || slices.Contains(m.Outbound, origin.AnyHTTPSHost)
	}},
	{7, `isolation = "single"`, func(m *perigee.Manifest) bool { return m.Isolation == "single" }},
	{7, "release", func(m *perigee.Manifest) bool { return m.Release != "" }},
	{7, "sql", func(m *perigee.Manifest) bool { return len(m.SQL) > 0 }},
	{7, "blob", func(m *perigee.Manifest) bool { return len(m.Blobs) > 0 }},
	{7, "objects", func(m *perigee.Manifest) bool { return len(m.Objects) > 0 }},
	{7, "args", func(m *perigee.Manifest) bool { return len(m.Args) > 0 }},
	{7, "reads", func(m *perigee.Manifest) bool {
		return m.Reads != "" || slices.ContainsFunc(slices.Collect(maps.Values(m.State)), func(b perigee.Bucket) bool { return b.Reads != "" })
	}},
	{7, "allowed_senders", func(m *perigee.Manifest) bool { return len(m.AllowedSenders) > 0 }},
	{7, "assets (the defaults of Cloudflare Pages)", func(m *perigee.Manifest) bool { return m.Assets.Pages }},
	{7, hostCallsManifestKey, func(m *perigee.Manifest) bool { return m.FeatureLevel == 7 }},
	{uint32(feature.Containers), "container", func(m *perigee.Manifest) bool { return m.Container != nil }},
	{8, storedAsManifestKey, renamesStore},
	{8, historyManifestKey, limitsHistory},
	{8, "reads_cookie", func(m *perigee.Manifest) bool { return m.ReadsCookie }},
	{8, "sql.*.reads", func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(m.SQL)), func(d perigee.Database) bool { return d.Reads != "" })
	}},
	{8, "blob.*.reads, function or allowed_functions", func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(m.Blobs)), func(b perigee.BlobStore) bool {
			return b.Reads != "" || b.Function != "" || b.AllowedFunctions != nil
		})
	}},
	{8, `object_placement = "users"`, func(m *perigee.Manifest) bool { return m.ObjectPlacement == perigee.ObjectsNearUsers }},
	{8, "placement.pin_exempt", func(m *perigee.Manifest) bool { return len(m.Placement.PinExempt) > 0 }},
	{8, hostCallsManifestKey, func(m *perigee.Manifest) bool { return m.FeatureLevel == 8 }},
	{9, hostCallsManifestKey, func(m *perigee.Manifest) bool { return m.FeatureLevel == 9 }},
	// state.*.id is not listed. Only deploys read it, and existing Workers must remain deployable during an upgrade.
	{9, sharedBucketManifestKey, func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(storekind.Bucket.All(m), func(s storekind.Store) bool { return s.Owner != "" })
	}},
	{9, "state.*.binding or allowed_functions", func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(storekind.Bucket.All(m), func(s storekind.Store) bool { return s.Binding != "" || s.Allowed != nil })
	}},
	{9, "container.spread", func(m *perigee.Manifest) bool { return m.Container != nil && m.Container.Spread }},
	{9, "container.run_entrypoint", func(m *perigee.Manifest) bool { return m.Container != nil && m.Container.RunEntrypoint != nil }},
	{9, `container.protocol = "none"`, (*perigee.Manifest).IsBackgroundWorker},
	{9, "server_timing", func(m *perigee.Manifest) bool { return m.ServerTiming }},
	{9, "container.unbuffered", func(m *perigee.Manifest) bool { return m.Container != nil && m.Container.Unbuffered }},
	{9, `reads = "strict"`, func(m *perigee.Manifest) bool { return m.Reads == "strict" }},
	{9, "container.files, disk or scratch", func(m *perigee.Manifest) bool {
		return m.Container != nil && (m.Container.Files != "" || m.Container.Disk != 0 || len(m.Container.Scratch) > 0)
	}},
	{9, "limits.memory above 4GiB", func(m *perigee.Manifest) bool { return m.Limits.Memory > maxMemory }},
	{9, "sql.NAME.reads = \"local\" in JavaScript", func(m *perigee.Manifest) bool {
		isLocal := func(d perigee.Database) bool { return d.Reads == "local" }
		return m.Source != "" && !strings.HasSuffix(m.Source, ".py") && slices.ContainsFunc(slices.Collect(maps.Values(m.SQL)), isLocal)
	}},
	{uint32(feature.LargeSites), largeSiteManifestKey, func(m *perigee.Manifest) bool { return m.FeatureLevel == uint32(feature.LargeSites) }},
	{uint32(feature.V8), "runtime", (*perigee.Manifest).RunsOnV8},
	{10, "trace_outbound", func(m *perigee.Manifest) bool { return m.TraceOutbound }},
	{10, "on[].concurrency", func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return t.Concurrency != 0 })
	}},
	{uint32(feature.Passwords), "password_secret", func(m *perigee.Manifest) bool { return m.PasswordSecret != "" }},
	{10, "route[].redirect", func(m *perigee.Manifest) bool { return redirect.Any(m.Routes) }},
	{10, "route[].host with a wildcard", func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(m.Routes, func(r perigee.Route) bool { return routehost.IsWildcard(r.Host) })
	}},
	{10, `on[].event = "problem"`, func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return t.Event == EventProblem })
	}},
	{11, "warm with wasm or a Go source", func(m *perigee.Manifest) bool { return m.Warm != "" && m.Source == "" }},
	{uint32(feature.TrimmedHistory), classHistoryManifestKey, limitsClassHistory},
	{11, siteManifestKey, isSite},
	{11, spinManifestKey, func(m *perigee.Manifest) bool { return spin.Env(m.Env).IsApp() }},
	{11, `reads_cookie without reads = "local" for the whole function`, hasCookieOnlyForStores},
	{12, `isolation = "single" with runtime = "v8"`, func(m *perigee.Manifest) bool { return m.Isolation == "single" && m.RunsOnV8() }},
	{13, "assets.base_path (Wrangler)", func(m *perigee.Manifest) bool { return m.Assets.BasePath != "" }},
	{13, "version_metadata (Wrangler)", func(m *perigee.Manifest) bool { return m.VersionVariable != "" }},
	{13, "workflows", func(m *perigee.Manifest) bool { return len(m.Workflows) > 0 }},
	{13, "jurisdiction (Wrangler)", func(m *perigee.Manifest) bool { return len(m.Jurisdictions) > 0 }},
	{13, "max_domains", func(m *perigee.Manifest) bool { return m.MaxDomains != 0 }},
}

// Every JavaScript engine after the first imports the host call, which nodes below level 4 do not provide. So does
// the embedded Python engine. Earlier Python engines were built by their users and have no common digest.
const (
	engineManifestKey           = "engine"
	firstJavaScriptEngineDigest = "b3:c4ab8bb2fed11bd76fbf47e33f61cab89b8f2f87421cf841a7c761c97946054e"
	embeddedPythonEngineDigest  = "b3:7976241ed7b495a06eb71d2ddffe2d3507dcf25d1d3c9d1ef6c0a116f509b406"
)

const (
	hostCallsManifestKey = "feature_level"
	largeSiteManifestKey = "files with more than 10,000 entries"
	siteManifestKey      = "files without source or wasm"
	spinManifestKey      = "spin.toml"
)

// UnsupportedManifestKey returns a key in m that a node at the given level does not support, or "" if there is none.
func UnsupportedManifestKey(m *perigee.Manifest, level uint32) string {
	for _, k := range manifestKeyLevels {
		if k.level > level && k.used(m) {
			return k.key
		}
	}
	if !defaults.IsProvidedAt(m.Compatibility, level) {
		return fmt.Sprintf("compatibility = %q", m.Compatibility)
	}
	if m.FeatureLevel > level { // a later release has deployed it
		return fmt.Sprintf("feature_level = %d", m.FeatureLevel)
	}
	return ""
}

const (
	sharedBucketManifestKey = "state.*.function"
	storedAsManifestKey     = "stored_as"
	historyManifestKey      = "sql.*.history or history_size"
	classHistoryManifestKey = "objects.*.history or history_size"
)

func renamesStore(m *perigee.Manifest) bool {
	return storename.AnyRenamed(m.State) || storename.AnyRenamed(m.SQL) || storename.AnyRenamed(m.Blobs)
}

func limitsHistory(m *perigee.Manifest) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(m.SQL)), func(d perigee.Database) bool { return d.History != 0 || d.HistorySize != 0 })
}

func limitsClassHistory(m *perigee.Manifest) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(m.Objects)), func(c perigee.ObjectClass) bool { return c.History != 0 || c.HistorySize != 0 })
}

// UnsupportedStorageKey is UnsupportedManifestKey for the keys that a node cannot ignore without losing data.
func UnsupportedStorageKey(m *perigee.Manifest, level uint32) string {
	for _, k := range manifestKeyLevels {
		affectsStorage := slices.Contains([]string{storedAsManifestKey, historyManifestKey, classHistoryManifestKey, sharedBucketManifestKey}, k.key)
		if affectsStorage && k.level > level && k.used(m) {
			return k.key
		}
	}
	return ""
}

// ErrUnknownKey returns the error for a manifest key that the listed nodes do not support.
func ErrUnknownKey(key string, nodes ...string) error {
	if key == engineManifestKey {
		return fmt.Errorf("this release's JavaScript or Python engine cannot run on the earlier release on %s: upgrade there first, or deploy with the earlier release's perigee command", strings.Join(nodes, ", "))
	}
	if key == siteManifestKey {
		return fmt.Errorf("the earlier release on %s cannot serve a site without a program: upgrade there first", strings.Join(nodes, ", "))
	}
	if key == spinManifestKey {
		return fmt.Errorf("the earlier release on %s cannot run a Spin application: upgrade there first", strings.Join(nodes, ", "))
	}
	if key == largeSiteManifestKey {
		return fmt.Errorf("the earlier release on %s accepts at most %d static files and directories: upgrade there first", strings.Join(nodes, ", "), MaxEntries)
	}
	if strings.HasPrefix(key, hostCallsManifestKey+" = ") {
		return fmt.Errorf("the function's code or _redirects file needs a feature that the earlier release on %s lacks (%s): upgrade there first", strings.Join(nodes, ", "), key)
	}
	if key == hostCallsManifestKey {
		return fmt.Errorf("the program uses a host service, such as a rate limit binding, Argon2 or D1 for concurrent requests in one instance, that the earlier release on %s lacks: upgrade there first", strings.Join(nodes, ", "))
	}
	return fmt.Errorf("the manifest key %s is not known to the earlier release that runs on %s: upgrade there first, or leave the key out", key, strings.Join(nodes, ", "))
}
