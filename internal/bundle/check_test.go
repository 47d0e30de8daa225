package bundle

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

func valid() perigee.Manifest {
	m := DefaultManifest()
	m.Name, m.Wasm = "hello", "hello.wasm"
	return m
}

// Each case changes one value of a valid manifest. The key "" means that the result is accepted.
func TestCheckManifestNamesKeyOfEachInvalidValue(t *testing.T) {
	type M = perigee.Manifest
	many := func(n int) []string {
		list := make([]string, n)
		for i := range list {
			list[i] = fmt.Sprintf("r%d", i)
		}
		return list
	}
	route := func(host, path string) func(*M) {
		return func(m *M) { m.Routes = []perigee.Route{{Host: "a.example", Path: "/"}, {Host: host, Path: path}} }
	}
	env := func(name, value string) func(*M) {
		return func(m *M) { m.Env = map[string]string{name: value} }
	}
	tests := []struct {
		name   string
		change func(*M)
		key    string // the key with the only problem
		text   string // part of the message
	}{
		{"nothing", func(*M) {}, "", ""},
		{"zero enumerations", func(m *M) { *m = M{Name: "a", Wasm: "a.wasm", Limits: m.Limits} }, "", ""},

		{"schedule", func(m *M) { m.On = []perigee.Trigger{{Cron: "30 2 * * *", Zone: "Europe/Berlin", Path: "/nightly"}} }, "", ""},
		{"schedule that never comes", func(m *M) { m.On = []perigee.Trigger{{Cron: "30 2 31 2 *"}} }, "on[0].cron", "never occurs"},
		{"schedule nowhere", func(m *M) { m.On = []perigee.Trigger{{Cron: "30 2 * * *", Zone: "Berlin"}} }, "on[0].zone", "Europe/Berlin"},
		{"schedule twice", func(m *M) { m.On = []perigee.Trigger{{Cron: "30 2 * * *"}, {Cron: "30 2  * * *", Path: "/"}} }, "on[1]", "duplicates on[0]"},
		{"schedule that may be late for ever", func(m *M) { m.On = []perigee.Trigger{{Cron: "30 2 * * *", CatchUp: 1 << 60}} }, "on[0].catch_up", "out of range"},
		{"queues", func(m *M) { m.On = []perigee.Trigger{{Queue: "mail", Path: "/send", Retry: 5}, {Queue: "sms"}} }, "", ""},
		{"queue twice", func(m *M) { m.On = []perigee.Trigger{{Queue: "mail", Path: "/a"}, {Queue: "mail"}} }, "on[1]", "duplicates on[0]"},
		{"queue with a dot", func(m *M) { m.On = []perigee.Trigger{{Queue: "a.b"}} }, "on[0].queue", "use only a-z"},
		{"queue with a zone", func(m *M) { m.On = []perigee.Trigger{{Queue: "mail", Zone: "UTC"}} }, "on[0]", "only to cron"},
		{"queue that never gives up", func(m *M) { m.On = []perigee.Trigger{{Queue: "mail", Retry: 1e9}} }, "on[0].retry", "out of range"},
		{"events", func(m *M) {
			m.State = map[string]perigee.Bucket{"cart": {}}
			m.On = []perigee.Trigger{
				{State: "cart"}, {State: "cart", Prefix: "orders/"}, {Event: "deploy"}, {Event: "node-died", Retry: 3},
				{Webhook: "stripe", Secret: "STRIPE", Path: "/paid"}, {Webhook: "stripe", Secret: "OTHER", Path: "/other"},
			}
		}, "", ""},
		{"unknown store", func(m *M) { m.State = map[string]perigee.Bucket{"cart": {Store: "redis"}} }, "state.cart.store", "nats"},
		{"changes in NATS", func(m *M) {
			m.State, m.On = map[string]perigee.Bucket{"cart": {Store: perigee.StoreNATS}}, []perigee.Trigger{{State: "cart"}}
		}, "on[0].state", "is in NATS"},
		{"changes of no bucket", func(m *M) { m.On = []perigee.Trigger{{State: "cart"}} }, "on[0].state", "[state.cart]"},
		{"unknown event", func(m *M) { m.On = []perigee.Trigger{{Event: "deployed"}} }, "on[0].event", "deploy"},
		{"unknown webhook", func(m *M) { m.On = []perigee.Trigger{{Webhook: "stipe", Secret: "S"}} }, "on[0].webhook", "stripe"},
		{"webhook without a secret", func(m *M) { m.On = []perigee.Trigger{{Webhook: "stripe"}} }, "on[0].secret", "perigee secret set"},
		{"webhooks at one path", func(m *M) {
			m.On = []perigee.Trigger{{Webhook: "stripe", Secret: "S", Path: "/a"}, {Webhook: "github", Secret: "S", Path: "/a/"}}
		}, "on[1]", "duplicates on[0]"},
		{"prefix without a bucket", func(m *M) { m.On = []perigee.Trigger{{Event: "deploy", Prefix: "a/"}} }, "on[0].prefix", "only to state"},
		{"queue of endless batches", func(m *M) { m.On = []perigee.Trigger{{Queue: "mail", Batch: 1e9}} }, "on[0].batch", "out of range"},
		{"queue with a key", func(m *M) { m.On = []perigee.Trigger{{Queue: "mail", Key: "sha256:" + strings.Repeat("0a", 32)}} }, "", ""},
		{"queue with a key that is none", func(m *M) { m.On = []perigee.Trigger{{Queue: "mail", Key: strings.Repeat("0a", 32)}} }, "on[0].key", "perigee queue key"},
		{"trigger of nothing", func(m *M) { m.On = []perigee.Trigger{{Path: "/x"}} }, "on[0]", "has 0"},
		{"trigger of two things", func(m *M) { m.On = []perigee.Trigger{{Queue: "mail", Cron: "* * * * *"}} }, "on[0]", "has 2 (cron, queue)"},

		{"no name", func(m *M) { m.Name = "" }, "name", "use 1 to 63"},
		{"name upper case", func(m *M) { m.Name = "Hello" }, "name", "use only a-z"},
		{"name with dot", func(m *M) { m.Name = "a.b" }, "name", "use only a-z"},
		{"name of 63", func(m *M) { m.Name = strings.Repeat("a", 63) }, "", ""},
		{"name of 64", func(m *M) { m.Name = strings.Repeat("a", 64) }, "name", "at most 63"},
		{"build too long", func(m *M) { m.Build = strings.Repeat("x", 4097) }, "build", "at most 4096"},
		{"build with NUL", func(m *M) { m.Build = "a\x00b" }, "build", "NUL"},

		{"wasm in a folder", func(m *M) { m.Wasm = "./dist/a b.wasm" }, "", ""},
		{"no wasm", func(m *M) { m.Wasm = "" }, "wasm", "missing"},
		{"wasm absolute", func(m *M) { m.Wasm = "/etc/passwd" }, "wasm", "relative path"},
		{"wasm above", func(m *M) { m.Wasm = "../a.wasm" }, "wasm", "without '..'"},
		{"wasm above, hidden", func(m *M) { m.Wasm = "a/../../b.wasm" }, "wasm", "without '..'"},
		{"wasm with backslash", func(m *M) { m.Wasm = `..\a.wasm` }, "wasm", "backslash"},
		{"wasm with NUL", func(m *M) { m.Wasm = "a\x00.wasm" }, "wasm", "unprintable"},
		{"wasm not UTF-8", func(m *M) { m.Wasm = "a\xff.wasm" }, "wasm", "unprintable"},
		{"wasm too long", func(m *M) { m.Wasm = strings.Repeat("a", 1025) }, "wasm", "at most 1024"},
		{"files", func(m *M) { m.Files = "public/" }, "", ""},
		{"files is all", func(m *M) { m.Files = "./" }, "files", "below the directory"},
		{"files above", func(m *M) { m.Files = ".." }, "files", "without '..'"},

		{"receipt", func(m *M) { m.Receipt = "full" }, "", ""},
		{"reads", func(m *M) { m.Reads, m.State = "local", map[string]perigee.Bucket{"locks": {Reads: "primary"}} }, "", ""},
		{"file among the tenants", func(m *M) {
			m.SQL = map[string]perigee.Database{"main": {File: "data/main.sqlite3"}, "tenants": {File: "./data/", Many: true}}
		}, "sql.main.file", "for the tenants"},
		{"SQL reads unknown", func(m *M) { m.SQL = map[string]perigee.Database{"main": {Reads: "near"}} }, "sql.main.reads", `"primary" or "local"`},
		{"local reads of a shared database", func(m *M) { m.SQL = map[string]perigee.Database{"main": {Reads: "local", Function: "owner"}} }, "sql.main.reads", "only the owner"},
		{"local reads in S3", func(m *M) { m.Blobs = map[string]perigee.BlobStore{"files": {Reads: "local", Store: "s3:a"}} }, "blob.files.reads", "on the nodes"},
		{"local SQL reads in JavaScript", func(m *M) {
			m.Wasm, m.Source, m.SQL = "app.js", "app.js", map[string]perigee.Database{"main": {Reads: "local"}}
		}, "", ""},
		{"local SQL reads in Python", func(m *M) {
			m.Wasm, m.Source, m.SQL = "app.py", "app.py", map[string]perigee.Database{"main": {Reads: "local", File: "app.db"}}
		}, "", ""},
		{"cookie", func(m *M) { m.Reads, m.ReadsCookie = "local", true }, "", ""},
		{"cookie without local reads", func(m *M) { m.ReadsCookie, m.Outbound, m.Next = true, nil, "" }, "reads_cookie", "no local reads"},
		{"reads unknown", func(m *M) { m.Reads = "nearest" }, "reads", `"local" or "strict"`},
		{"local reads in NATS", func(m *M) { m.State = map[string]perigee.Bucket{"cart": {Store: "nats", Reads: "local"}} }, "state.cart.reads", "no copies on the nodes"},
		{"replication", func(m *M) { m.Replication = "async" }, "", ""},
		{"replication unknown", func(m *M) { m.Replication = "quorum" }, "replication", `"sync" or "async"`},
		{"receipt unknown", func(m *M) { m.Receipt = "none" }, "receipt", `"full", "region" or "off"`},
		{"steer", func(m *M) { m.Steer = "force" }, "", ""},
		{"steer unknown", func(m *M) { m.Steer = "on" }, "steer", `"off", "prefer" or "force"`},
		{"isolation fresh", func(m *M) { m.Isolation = "fresh" }, "", ""},
		{"isolation shared", func(m *M) { m.Isolation = "shared" }, "", ""},
		{"isolation unknown", func(m *M) { m.Isolation = "requst" }, "isolation", `did you mean "request"?`},
		{"next origin", func(m *M) { m.Next = "https://example.com:8443" }, "", ""},
		{"next function", func(m *M) { m.Next = "fn:other" }, "", ""},
		{"next with a path", func(m *M) { m.Next = "https://example.com/v1" }, "next", "no path"},
		{"next with a user", func(m *M) { m.Next = "https://u@example.com" }, "next", "user information"},
		{"next of many", func(m *M) { m.Next = "https://*.example.com" }, "next", "name a single host"},
		{"next of nothing", func(m *M) { m.Next = "file" }, "next", `or use "files"`},
		{"secrets", func(m *M) { m.Secrets = []string{"A", "_B2"} }, "", ""},
		{"secret without a name", func(m *M) { m.Secrets = []string{"A", ""} }, "secrets[1]", "the name is empty"},
		{"secret that is no name", func(m *M) { m.Secrets = []string{"2A"} }, "secrets[0]", "do not start with a digit"},
		{"secret twice", func(m *M) { m.Secrets = []string{"A", "B", "A"} }, "secrets[2]", "named twice"},
		{"secret in env", func(m *M) { m.Secrets, m.Env = []string{"A"}, map[string]string{"A": "b"} }, "secrets[0]", "defined in env"},
		{"secrets many", func(m *M) { m.Secrets = many(65) }, "secrets", "at most 64"},
		{"no secrets", func(m *M) { m.Secrets = []string{} }, "", ""},
		{"outbound", func(m *M) {
			m.Outbound = []string{"https://a.example", "http://10.0.0.1:8080", "https://*.a.example", "fn:b", "https://größe.example"}
		}, "", ""},
		{"outbound to any TCP port", func(m *M) { m.Outbound = []string{"tcp://*:*"} }, "outbound[0]", "invalid port"},
		{"outbound with a path", func(m *M) { m.Outbound = []string{"https://a.example", "https://b.example/x"} }, "outbound[1]", "no path"},
		{"outbound twice", func(m *M) { m.Outbound = []string{"https://a.example", "https://A.example:443"} }, "outbound[1]", "duplicates outbound[0]"},
		{"outbound too many", func(m *M) { m.Outbound = make([]string, 101) }, "outbound", "at most 100"},

		{"second host", route("b.example", ""), "", ""},
		{"second path", route("a.example", "/api/v1/"), "", ""},
		{"path with words", route("a.example", "/größe ab"), "", ""},
		{"default host", route("", "/x"), "", ""},
		{"same route", route("a.example", "/"), "route[1]", "duplicate route[0]"},
		{"same route by default", route("a.example", ""), "route[1]", "duplicate route[0]"},
		{"host upper case", route("B.example", "/"), "route[1].host", "use only a-z"},
		{"host with port", route("b.example:80", "/"), "route[1].host", "use only a-z"},
		{"host with final dot", route("b.example.", "/"), "route[1].host", "empty"},
		{"host wildcard", route("*.example", "/"), "route[1].host", "at least three"},
		{"partial wildcard", route("a*.shop.example", "/"), "route[1].host", "whole first label"},
		{"host too long", route(strings.Repeat("a.", 127)+"a", "/"), "route[1].host", "at most 253"},
		{"path relative", route("b.example", "api"), "route[1].path", `write "/api"`},
		{"path double slash", route("b.example", "/a//b"), "route[1].path", "'//'"},
		{"path dots", route("b.example", "/a/../b"), "route[1].path", `".."`},
		{"path dot", route("b.example", "/a/."), "route[1].path", `"."`},
		{"path with three dots", route("b.example", "/a/..."), "", ""},
		{"path query", route("b.example", "/a?b=c"), "route[1].path", "'?'"},
		{"path fragment", route("b.example", "/a#b"), "route[1].path", "'#'"},
		{"path escaped", route("b.example", "/a%2fb"), "route[1].path", "'%'"},
		{"path control", route("b.example", "/a\nb"), "route[1].path", "unprintable"},
		{"path backslash", route("b.example", `/a\b`), "route[1].path", "backslash"},
		{"path too long", route("b.example", "/"+strings.Repeat("a", 1024)), "route[1].path", "at most 1024"},
		{"pages", func(m *M) { m.Files, m.Fallback, m.NotFound = "public", "index.html", "./errors/404.html" }, "", ""},
		{"a page without files", func(m *M) { m.Fallback = "index.html" }, "fallback", "set the key files to their directory"},
		{"a page before an origin", func(m *M) { m.Files, m.Next, m.NotFound = "public", "https://a.example", "404.html" }, "not_found", `leave the key next at its default`},
		{"a page as a path", func(m *M) { m.Files, m.Fallback = "public", "/index.html" }, "fallback", "use a relative path"},
		{"a route twice, once stripped", func(m *M) { m.Routes = []perigee.Route{{Path: "/a"}, {Path: "/a", StripPrefix: true}} }, "route[1]", "remove one of them"},
		{"routes", func(m *M) { m.Routes = make([]perigee.Route, 101) }, "route", "at most 100"},

		{"memory of a page", func(m *M) { m.Limits.Memory = 64 * perigee.KiB }, "", ""},
		{"memory of 4 GiB", func(m *M) { m.Limits.Memory = 4 * perigee.GiB }, "", ""},
		{"no memory", func(m *M) { m.Limits.Memory = 0 }, "limits.memory", "64KiB to 4GiB"},
		{"memory negative", func(m *M) { m.Limits.Memory = -64 * perigee.KiB }, "limits.memory", "64KiB to 4GiB"},
		{"memory above 4 GiB", func(m *M) { m.Limits.Memory = 4*perigee.GiB + 64*perigee.KiB }, "limits.memory", "64KiB to 4GiB"},
		{"memory odd", func(m *M) { m.Limits.Memory = 64*perigee.KiB + 1 }, "limits.memory", "multiple of 64KiB"},
		{"no timeout", func(m *M) { m.Limits.Timeout = 0 }, "", ""},
		{"timeout negative", func(m *M) { m.Limits.Timeout = -1 }, "limits.timeout", "negative"},
		{"fuel", func(m *M) { m.Limits.Fuel = 1 }, "", ""},
		{"concurrency", func(m *M) { m.Limits.Concurrency = 100_000 }, "", ""},
		{"concurrency negative", func(m *M) { m.Limits.Concurrency = -1 }, "limits.concurrency", "1 to 100000"},
		{"rate", func(m *M) { m.Limits.Rate = perigee.RateLimit{Requests: 1} }, "", ""},
		{"rate by a field", func(m *M) {
			m.Limits.Rate = perigee.RateLimit{Key: "header:X-Api-Key", Requests: 1_000_000, Per: perigee.Duration(24 * time.Hour), Burst: 1_000_000}
		}, "", ""},
		{"rate negative", func(m *M) { m.Limits.Rate.Requests = -1 }, "limits.rate.requests", "1 to 1000000"},
		{"rate high", func(m *M) { m.Limits.Rate.Requests = 1_000_001 }, "limits.rate.requests", "1 to 1000000"},
		{"rate of nothing", func(m *M) { m.Limits.Rate.Burst = 5 }, "limits.rate.requests", "required by the other keys"},
		{"rate per instant", func(m *M) { m.Limits.Rate = perigee.RateLimit{Requests: 1, Per: 1} }, "limits.rate.per", `"1s" to "24h"`},
		{"rate per month", func(m *M) {
			m.Limits.Rate = perigee.RateLimit{Requests: 1, Per: perigee.Duration(720 * time.Hour)}
		}, "limits.rate.per", `"1s" to "24h"`},
		{"burst negative", func(m *M) { m.Limits.Rate = perigee.RateLimit{Requests: 1, Burst: -1} }, "limits.rate.burst", "1 to 1000000"},
		{"rate of a cookie", func(m *M) { m.Limits.Rate = perigee.RateLimit{Requests: 1, Key: "cookie"} }, "limits.rate.key", `use "ip"`},
		{"rate of no field", func(m *M) { m.Limits.Rate = perigee.RateLimit{Requests: 1, Key: "header:a b"} }, "limits.rate.key", "not a valid header name"},
		{"rules of no cache", func(m *M) { m.Cache.Cookies = perigee.CookiesPass }, "cache.enabled", "set it to true"},
		{"cookies otherwise", func(m *M) { m.Cache = perigee.Cache{Enabled: true, Cookies: "eat"} }, "cache.cookies", "bypass"},
		{"all fields and one", func(m *M) { m.Cache = perigee.Cache{Enabled: true, Headers: []string{"Accept", "*"}} }, "cache.headers[1]", "remove the others"},
		{"a field twice", func(m *M) { m.Cache = perigee.Cache{Enabled: true, Headers: []string{"Accept", "accept"}} }, "cache.headers[1]", "named twice"},
		{"no field", func(m *M) { m.Cache = perigee.Cache{Enabled: true, Headers: []string{"a b"}} }, "cache.headers[0]", "not a valid header name"},
		{"many fields", func(m *M) { m.Cache = perigee.Cache{Enabled: true, Headers: make([]string, 17)} }, "cache.headers", "at most 16"},
		{"concurrency high", func(m *M) { m.Limits.Concurrency = 100_001 }, "limits.concurrency", "1 to 100000"},

		{"places", func(m *M) {
			m.Placement.Residency = []string{"eu", "node:fra-1", "label:gpu=yes"}
			m.Placement.Pin, m.Placement.Forbid, m.Placement.Prefer = []string{"fra"}, []string{"ams"}, []string{"fra", "eu"}
		}, "", ""},
		{"residency malformed", func(m *M) { m.Placement.Residency = []string{"EU"} }, "placement.residency[0]", "use only a-z"},
		{"pin empty", func(m *M) { m.Placement.Pin = []string{""} }, "placement.pin[0]", "a place is a region"},
		{"forbid label malformed", func(m *M) { m.Placement.Forbid = []string{"label:gpu"} }, "placement.forbid[0]", "label:<key>=<value>"},
		{"prefer unknown", func(m *M) { m.Placement.Prefer = []string{"fra", "atlantis"} }, "placement.prefer[1]", `no region or group "atlantis"`},
		{"pin twice", func(m *M) { m.Placement.Pin = []string{"fra", "ams", "fra"} }, "placement.pin[2]", "named twice"},
		{"pin long", func(m *M) { m.Placement.Pin = many(257) }, "placement.pin", "at most 256"},
		{"warm", func(m *M) { m.Placement.Warm = map[string]int{"fra": 2, "eu": 0} }, "", ""},
		{"warm negative", func(m *M) { m.Placement.Warm = map[string]int{"fra": -1} }, "placement.warm.fra", "out of range"},
		{"warm many", func(m *M) { m.Placement.Warm = map[string]int{"fra": 100_001} }, "placement.warm.fra", "out of range"},
		{"warm node", func(m *M) { m.Placement.Warm = map[string]int{"node:a": 1} }, "placement.warm.node:a", "a region or a group"},
		{"warm unknown", func(m *M) { m.Placement.Warm = map[string]int{"atlantis": 1} }, "placement.warm.atlantis", "no region or group"},
		{"warm long", func(m *M) {
			m.Placement.Warm = map[string]int{}
			for _, r := range many(257) {
				m.Placement.Warm[r] = 1
			}
		}, "placement.warm", "at most 256"},
		{"max negative", func(m *M) { m.Placement.Max = -1 }, "placement.max", "out of range"},
		{"callers", func(m *M) {
			m.Placement.Callers = []perigee.CallerRule{{From: []string{"eu"}, Run: []string{"fra", "node:ams-1"}}}
		}, "", ""},
		{"callers without run", func(m *M) { m.Placement.Callers = []perigee.CallerRule{{From: []string{"eu"}}} }, "placement.callers[0].run", "is empty"},
		{"callers without from", func(m *M) { m.Placement.Callers = []perigee.CallerRule{{Run: []string{"eu"}}} }, "placement.callers[0].from", "is empty"},
		{"callers of nowhere", func(m *M) {
			m.Placement.Callers = []perigee.CallerRule{{From: []string{"eu"}, Run: []string{"frq"}}}
		}, "placement.callers[0].run[0]", `did you mean "fra"`},
		{"callers long", func(m *M) { m.Placement.Callers = make([]perigee.CallerRule, 33) }, "placement.callers", "at most 32"},
		{"near client", func(m *M) { m.Placement.Near = "client" }, "", ""},
		{"near host", func(m *M) { m.Placement.Near = "host:db.example.com:5432" }, "", ""},
		{"near a function", func(m *M) { m.Placement.Near = "fn:other" }, "", ""},
		{"near without port", func(m *M) { m.Placement.Near = "host:db" }, "placement.near", "host:db.example.com:5432"},
		{"near port 0", func(m *M) { m.Placement.Near = "host:db:0" }, "placement.near", "host:db.example.com:5432"},
		{"near nothing", func(m *M) { m.Placement.Near = "fn:" }, "placement.near", "empty"},
		{"near elsewhere", func(m *M) { m.Placement.Near = "db" }, "placement.near", `expected "client"`},
		{"survive zone", func(m *M) { m.Placement.Survive = "zone" }, "", ""},
		{"exemption without a pin", func(m *M) { m.Placement.Pin, m.Placement.PinExempt = nil, []string{"files"} }, "placement.pin_exempt", "no pin"},
		{"exemption unknown", func(m *M) { m.Placement.Pin, m.Placement.PinExempt = []string{"fra"}, []string{"code"} }, "placement.pin_exempt", `use "files"`},
		{"survive unknown", func(m *M) { m.Placement.Survive = "moon" }, "placement.survive", `use "node"`},
		{"degrade", func(m *M) { m.Placement.OnUnsatisfiable = "degrade" }, "", ""},
		{"on_unsatisfiable unknown", func(m *M) { m.Placement.OnUnsatisfiable = "x" }, "placement.on_unsatisfiable", `use "reject"`},

		{"env", env("_Ab9", "any\ntext ü"), "", ""},
		{"env digit first", env("9A", ""), "env.9A", "do not start with a digit"},
		{"env dash", env("A-B", ""), "env.A-B", "letters, digits and '_'"},
		{"env no name", env("", "x"), "env.", "letters, digits and '_'"},
		{"env NUL", env("A", "a\x00b"), "env.A", "NUL"},
		{"env not UTF-8", env("A", "\xff"), "env.A", "UTF-8"},
		{"env full", env("A", strings.Repeat("x", 32<<10-3)), "", ""},
		{"env too large", env("A", strings.Repeat("x", 32<<10-2)), "env", "at most 32KiB"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m := valid()
			tt.change(&m)
			err := CheckManifest(&m, perigee.BuiltinRegions())
			if tt.key == "" {
				if err != nil {
					t.Errorf("refused: %v", err)
				}
				return
			}
			var ps strict.Problems
			if !errors.As(err, &ps) || len(ps) != 1 || ps[0].Key != tt.key || !strings.Contains(ps[0].Text, tt.text) {
				t.Errorf("got  %v\nwant one problem of %s that says %q", err, tt.key, tt.text)
			}
		})
	}
}

func TestCheckManifestReportsAllProblemsTogether(t *testing.T) {
	m := perigee.Manifest{Name: "A", Limits: perigee.Limits{Concurrency: -1}, Env: map[string]string{"1": "", "2": ""}}
	var ps strict.Problems
	if err := CheckManifest(&m, nil); !errors.As(err, &ps) {
		t.Fatal(err)
	}
	var keys []string
	for _, p := range ps {
		keys = append(keys, p.Key)
	}
	if got, want := strings.Join(keys, " "), "name wasm limits.memory limits.concurrency env.1 env.2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCheckManifestLimitsErrorSize(t *testing.T) {
	long := strings.Repeat("A", 1<<20)
	m := perigee.Manifest{
		Name: long, Wasm: long, Steer: long, Receipt: long, Isolation: long, Routes: []perigee.Route{{Host: long, Path: long}},
		Placement: perigee.Policy{Pin: []string{long}, Survive: long, Warm: map[string]int{long: 1}},
	}
	err := CheckManifest(&m, perigee.BuiltinRegions())
	if err == nil || len(err.Error()) > 16<<10 {
		t.Errorf("the error has %d bytes", len(err.Error()))
	}
}

// Nodes of the first release ignore newer keys, and all nodes must agree on which revision is live.
func TestStoredManifestIsAcceptedDespiteInvalidKeysThatOldNodesIgnore(t *testing.T) {
	m := valid()
	m.Fallback, m.NotFound = "/no such", "../page"
	m.On = []perigee.Trigger{{Cron: "never"}}
	if err := CheckStoredManifest(&m); err != nil {
		t.Error(err)
	}
	if m.Limits.Memory = 1; CheckStoredManifest(&m) == nil {
		t.Error("a rule of all releases does not hold")
	}
}
