package perigee_test

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/perigee-edge/perigee"

// ours says which of our packages each of our packages may import, and why. "" is the root. What a
// package may import it may also do without. Tests are not bound by the table.
var ours = []struct {
	pkg    string
	may    []string
	reason string
}{
	{"", nil, "the vocabulary: no I/O, standard library only"},
	{"internal/digest", []string{""}, "computes digests for everybody, so it may need nobody"},
	{"internal/record", []string{"", "internal/digest"}, "the one codec; what records mean is gossip's business"},
	{"internal/strict", nil, "decodes TOML for manifests and settings"},
	{"internal/test/mutant", nil, "runs tests of other packages; for tests only"},
	{"internal/test/need", nil, "skips tests whose requirements are missing"},
	{"internal/test/gendoc", nil, "checks and updates generated reference pages"},
	{"internal/test/poll", nil, "waits for conditions in tests"},
	{"internal/test/stats", nil, "quantiles for tests and benchmarks"},
	{"internal/test/freeport", nil, "finds unused ports for tests and benchmarks"},
	{"internal/test/clustertest", []string{"", "runtime", "internal/bundle", "internal/devcluster"}, "fixtures for tests with real nodes"},
	{"internal/test/apps", nil, "compares JavaScript apps with reference runtimes; has only tests"},
	{"internal/test/runner", nil, "runs go test and reports skipped tests"},
	{"internal/test/lossyfs", nil, "a disk whose power fails, for programs that use the system's files; for tests only"},
	{"internal/release", nil, "generated files that the binary distributes"},
	{"internal/listen", nil, "opens sockets, also on machines without IPv4"},
	{"internal/heap", nil, "tunes garbage collection and stacks; knows no nodes"},
	{"internal/handover", nil, "starts the next process; knows nothing of nodes"},
	{"internal/atomicfile", nil, "files that are whole; what is in them is for their owners"},
	{"internal/vfs", []string{"internal/atomicfile"}, "files that survive; what is in them is for their owners"},
	{"internal/zoneinfo", nil, "time zones as files; knows no guests"},
	{"internal/wan", []string{""}, "distances know regions, not nodes"},
	{"internal/test/lab", []string{"", "internal/wan", "internal/test/lab/cluster", "internal/bundle", "internal/identity", "internal/record", "internal/wasmbin/wasmtest", "node"}, "runs the real binary in namespaces, for tests and measurements; looks at its clusters as an operator does"},
	{"internal/wasmbin", nil, "reads Wasm bytes and nothing else"},
	{"internal/component", []string{"internal/wasmbin"}, "makes one core module of a component; runs nothing"},
	{"internal/origin", []string{""}, "names of the outside world; opens nothing"},
	{"internal/egress", []string{"", "internal/origin"}, "how functions reach origins and one another; knows no routes"},
	{"internal/identity", []string{"", "internal/atomicfile", "internal/digest", "internal/record", "internal/strict"}, "keys, certificates, tokens"},
	{"internal/peerlink", []string{"", "internal/heap", "internal/listen", "internal/handover", "internal/identity"}, "carries requests; does not know what is in them"},
	{"schedule", []string{""}, "pure: a schedule and the time in, what is due out"},
	{"webhook", nil, "pure: a request and secrets in, its event out"},
	{"queue", []string{""}, "pure: what becomes of a message after a try"},
	{"internal/gitignore", nil, "matches paths against ignore rules"},
	{"internal/pyproject", []string{"internal/gitignore", "internal/strict"}, "collects a Python project and its dependencies; knows no engine"},
	{"internal/bundle", []string{"", "internal/gitignore", "webhook", "schedule", "internal/digest", "internal/strict", "internal/origin", "internal/vfs"}, "archives and manifests on one machine"},
	{"internal/engine", []string{"", "internal/test/need", "internal/digest"}, "engines as files; runs nothing"},
	{"internal/gobuild", []string{"internal/lambda", "internal/release"}, "compiles Go programs on the author's machine"},
	{"internal/project", []string{"", "internal/dotenv", "internal/gitignore", "internal/gobuild", "internal/pyproject", "schedule", "edgeproxy/geo", "internal/assets", "internal/bundle", "internal/engine", "internal/source", "internal/strict", "internal/wrangler"}, "loads and packs projects on the author's machine"},
	{"internal/dotenv", []string{"internal/strict"}, "parses .env files"},
	{"internal/wrangler", []string{"internal/strict"}, "reads Wrangler's configuration and knows no manifest"},
	{"internal/assets", []string{""}, "pure routing rules for static files"},
	{"internal/guestcache", nil, "stores opaque entries in memory"},
	{"internal/lambda", []string{"", "queue", "internal/hostcall"}, "converts events for guests in any language"},
	{"internal/source", []string{"internal/pyproject", "internal/strict"}, "makes programs of files on the author's machine; knows no engine"},
	{"internal/backup", []string{"", "internal/digest", "internal/record"}, "the form of one file; knows neither state nor store"},
	{"internal/swarm", []string{""}, "pure: which slice to ask of whom; opens nothing"},
	{"configs", []string{"", "internal/strict", "internal/origin"}, "settings of one node"},
	{"placement", []string{""}, "pure: decides from a View, knows no network"},
	{"gossip", []string{"", "internal/digest", "internal/record", "internal/identity", "internal/vfs"}, "keeps the View; never decides"},
	{"internal/hostcall", []string{"runtime/abi/socket"}, "host services for language engines; independent of the language and of WebAssembly"},
	{"internal/intl", []string{"internal/hostcall"}, "locale-sensitive formatting as host operations; keeps no state for a guest"},
	{"runtime", []string{"", "internal/heap", "internal/origin", "internal/lambda", "internal/intl", "internal/hostcall", "internal/atomicfile", "internal/component", "internal/digest", "internal/wasmbin"}, "runs one function; knows no peers and no routes"},
	{"edgeproxy/conn", []string{""}, "what lies between a socket and the requests on it; knows no functions and no routes"},
	{"edgeproxy", []string{"", "internal/heap", "internal/listen", "placement", "internal/handover"}, "from a client's socket to a response; peers are behind its interfaces"},
	{"state/engine", []string{"internal/atomicfile"}, "keys and values on one disk; knows no nodes and no functions"},
	{"internal/store", nil, "one function's database; knows no nodes"},
	{"internal/replica", []string{"", "internal/atomicfile", "internal/store"}, "replicates databases; the caller decides on which nodes"},
	{"state", []string{"", "placement", "queue", "state/engine", "internal/atomicfile", "internal/replica", "internal/store"}, "where buckets live and what requests are told; records and peers are behind its Config"},
	{"usage", []string{"", "internal/atomicfile", "internal/digest", "internal/vfs"}, "tables in files: knows keys and numbers, measures nothing"},
	{"node/control", []string{"", "gossip", "internal/peerlink"}, "how members ask one another, whatever the question"},
	{"node/billing", []string{"", "budget", "gossip", "internal/digest", "node/control", "usage"}, "what a node does with usage once it is counted; counts nothing"},
	{"node/admin", []string{"", "internal/queueaccess", "node/cron", "node/queue", "node/billing", "edgeproxy", "gossip", "placement", "state", "usage", "internal/bundle", "internal/digest", "internal/identity", "internal/peerlink", "internal/record"}, "what commands and nodes say to one another; answers nothing itself"},
	{"internal/history", []string{"", "gossip", "node/admin", "node/control", "internal/record", "internal/vfs"}, "keeps the list of changes after their records are garbage-collected"},
	{"node/join", []string{"", "internal/history", "internal/listen", "state", "gossip", "placement", "node/control", "internal/atomicfile", "internal/backup", "internal/bundle", "internal/digest", "internal/identity", "internal/peerlink", "internal/record", "internal/vfs"}, "how a machine becomes a member and stays one"},
	{"internal/queueaccess", []string{"", "internal/origin"}, "pure: which functions may send to a queue"},
	{"internal/triggerset", []string{"", "placement"}, "pure: which triggers are in effect during a rollout, and since when"},
	{"node/trigger", []string{""}, "sends what no client sends, and follows what sets it off"},
	{"node/cron", []string{"", "internal/triggerset", "placement", "node/trigger", "schedule", "state"}, "when schedules run; how requests travel is behind its Config"},
	{"node/events", []string{"", "internal/triggerset", "placement", "edgeproxy", "node/queue", "node/trigger", "state", "webhook"}, "what happened becomes messages; how functions get them is node/queue's"},
	{"node/webcert", []string{"", "gossip", "placement", "edgeproxy/acme", "node/admin", "node/control", "internal/identity", "internal/record"}, "certificates and tickets of hosts: who orders them, who may have them"},
	{"node/logs", []string{"", "gossip", "runtime", "node/admin", "node/control"}, "lines of guests: kept here, merged for who asks"},
	{"internal/traffic", []string{"", "edgeproxy", "gossip", "placement", "node/admin", "node/control"}, "records finished requests, and merges the records of all nodes"},
	{"node/worker", []string{"", "edgeproxy", "gossip", "placement", "runtime", "state", "usage", "node/billing", "node/control", "internal/atomicfile", "internal/bundle", "internal/digest", "internal/assets", "internal/guestcache", "internal/egress", "internal/engine", "internal/identity", "internal/swarm", "internal/vfs", "internal/zoneinfo"}, "has and runs what the plan wants of one node"},
	{"node/deploy", []string{"", "internal/queueaccess", "runtime", "gossip", "placement", "state", "node/admin", "node/control", "node/worker", "internal/bundle", "internal/record"}, "takes deploys and moves; what holders do with them is the worker's"},
	{"node/queue", []string{"", "internal/queueaccess", "internal/triggerset", "placement", "node/trigger", "queue", "state", "state/engine", "internal/origin"}, "brings messages to functions; where they wait is behind its Config"},
	{"internal/restore", []string{"", "node/admin", "node/join", "internal/atomicfile", "internal/backup"}, "sends backup data to running nodes"},
	{"node", []string{"", "internal/queueaccess", "internal/history", "internal/traffic", "internal/listen", "internal/triggerset", "internal/restore", "queue", "node/events", "schedule", "node/cron", "node/queue", "node/billing", "edgeproxy/acme", "gossip", "placement", "runtime", "edgeproxy", "edgeproxy/dns", "edgeproxy/gateways", "edgeproxy/geo", "edgeproxy/measured", "edgeproxy/otlp", "state", "usage", "internal/backup", "internal/bundle", "internal/digest", "internal/egress", "internal/engine", "internal/handover", "internal/identity", "internal/origin", "internal/peerlink", "internal/record", "internal/vfs"}, "wires one machine"},
	{"budget", []string{""}, "pure: who may spend what of an amount; asks nobody"},
	{"bill", []string{"", "internal/strict", "usage"}, "pure: rows and a tariff in, lines out"},
	{"internal/dashboard", []string{"", "node/admin", "node/billing", "node/cron", "node/queue", "placement", "schedule", "usage", "internal/test/need"}, "renders the responses of the admin API; starts no node and signs nothing"},
	{"internal/devcluster", []string{"", "internal/listen", "node", "internal/wan", "internal/record", "internal/bundle", "internal/wasmbin/wasmtest"}, "several nodes in one process, for `perigee dev` and tests"},
	{"internal/test/sim", []string{"", "edgeproxy", "gossip", "placement", "runtime/overload", "internal/wan", "internal/record", "internal/identity", "internal/test/stats"}, "the pure cores in simulated worlds; for tests and figures only"},
	{"cmd/perigee", []string{"", "internal/dashboard", "internal/traffic", "internal/listen", "node/admin", "internal/pyproject", "internal/release", "internal/intl/cldr", "internal/restore", "schedule", "queue", "node/queue", "state", "bill", "node/billing", "usage", "edgeproxy/acme", "node", "runtime", "runtime/snapshot", "placement", "configs", "internal/atomicfile", "internal/bundle", "internal/digest", "internal/engine", "internal/handover", "internal/heap", "internal/identity", "internal/record", "internal/devcluster", "internal/dotenv", "internal/origin", "internal/project", "internal/source", "internal/strict", "edgeproxy"}, "the CLI: asks nodes, signs records"},
	{"internal/test/member", []string{"", "gossip", "node/control", "internal/bundle", "internal/identity", "internal/peerlink", "internal/record", "internal/test/poll"}, "members without a node, for tests of what is below package node"},
	{"internal/test/survive", []string{"", "gossip", "node", "node/admin", "queue", "state", "usage", "internal/test/lossyfs", "internal/wasmbin/wasmtest", "internal/backup", "internal/bundle", "internal/digest", "internal/identity", "internal/record", "internal/vfs", "internal/vfs/simdisk", "internal/test/freeport"}, "breaks what keeps things; for tests and measurements"},
}

// homes gives each third-party module the only packages of ours that may import it.
var homes = map[string][]string{
	"github.com/tetratelabs/wazero":        {"runtime"},
	"github.com/hashicorp/memberlist":      {"gossip"},
	"github.com/hashicorp/golang-lru/v2":   {"edgeproxy", "internal/guestcache", "internal/intl"},
	"github.com/clipperhouse/uax29/v2":     {"internal/intl"},
	"github.com/caddyserver/certmagic":     {"edgeproxy"},
	"github.com/klauspost/compress":        {"edgeproxy", "internal/engine", "internal/hostcall"},
	"github.com/maypok86/otter/v2":         {"edgeproxy"},
	"github.com/andybalholm/brotli":        {"edgeproxy", "internal/hostcall"},
	"go.opentelemetry.io/otel":             {"edgeproxy"},
	"github.com/miekg/dns":                 {"edgeproxy"},
	"github.com/oschwald/geoip2-golang":    {"edgeproxy"},
	"github.com/oschwald/maxminddb-golang": {"edgeproxy"},
	"go.uber.org/zap":                      {"edgeproxy"},
	"github.com/nats-io/nats-server/v2":    {"state/engine"},
	"github.com/minio/highwayhash":         {"state/engine"},
	"github.com/nats-io/nats.go":           {"state/engine"},
	"github.com/hanwen/go-fuse/v2":         {"internal/test/lossyfs"},
	"go.uber.org/goleak":                   {"internal/test/clustertest"},
	"github.com/netresearch/go-cron":       {"schedule"},
	"github.com/quic-go/quic-go":           {"internal/peerlink", "internal/handover", "edgeproxy", "edgeproxy/conn", "internal/test/survive"},
	"github.com/pires/go-proxyproto":       {"edgeproxy/conn"},
	"github.com/mholt/acmez":               {"edgeproxy"},
	"github.com/libdns/rfc2136":            {"edgeproxy"},
	"github.com/fxamacker/cbor/v2":         {"internal/record", "internal/peerlink", "internal/identity", "internal/store"},
	"github.com/ncruces/go-sqlite3":        {"internal/store"},
	"go.etcd.io/raft/v3":                   {"internal/replica"},
	"google.golang.org/protobuf":           {"internal/replica"},
	"github.com/zeebo/blake3":              {"internal/digest"},
	"lukechampine.com/blake3":              {"internal/digest"},
	"github.com/pelletier/go-toml/v2":      {"internal/bundle", "internal/strict"},
	"github.com/Masterminds/semver/v3":     {"internal/source"},
	"github.com/bmatcuk/doublestar/v4":     {"internal/gitignore", "internal/project", "internal/source"},
	"github.com/tailscale/hujson":          {"internal/strict"},
	"go.yaml.in/yaml/v3":                   {"internal/project", "internal/source"},
	"github.com/evanw/esbuild":             {"internal/source"},
	"github.com/spf13/cobra":               {"cmd/perigee"},
	"github.com/spf13/pflag":               {"cmd/perigee"},
	"github.com/fsnotify/fsnotify":         {"cmd/perigee"},
	"golang.org/x/crypto":                  {"internal/hostcall"},
	"golang.org/x/term":                    {"cmd/perigee"},
	"golang.org/x/text":                    {"internal/bundle", "internal/intl"},
	"golang.org/x/net":                     {"internal/assets", "internal/origin", "internal/handover", "edgeproxy", "edgeproxy/conn", "internal/egress"},
	"golang.org/x/sys":                     {"runtime", "internal/peerlink", "cmd/perigee", "edgeproxy", "edgeproxy/conn", "node", "internal/test/lab", "internal/handover", "node/join"},
	"golang.org/x/time":                    {"gossip", "edgeproxy", "edgeproxy/conn", "internal/peerlink", "runtime", "node/join", "node/webcert"},
	"golang.org/x/sync":                    {"gossip", "edgeproxy", "internal/peerlink", "runtime", "node", "cmd/perigee", "internal/devcluster", "node/worker", "state/engine"},
	"github.com/prometheus/client_golang":  {"gossip", "edgeproxy", "internal/peerlink", "internal/egress", "runtime", "node", "node/join", "internal/test/sim", "internal/traffic", "node/worker", "node/deploy"},
}

type listed struct {
	ImportPath string
	Standard   bool
	Imports    []string
}

// TestImports holds the import graph against the two tables.
func TestImports(t *testing.T) {
	for _, p := range list(t) {
		pkg := strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/")
		i := slices.IndexFunc(ours, func(r struct {
			pkg    string
			may    []string
			reason string
		}) bool {
			return r.pkg == pkg || (r.pkg != "" && strings.HasPrefix(pkg, r.pkg+"/"))
		})
		if i < 0 {
			t.Errorf("package %q is not in the table of imports_test.go: give it a room and a reason", pkg)
			continue
		}
		row := ours[i]
		for _, imp := range p.Imports {
			rest, our := strings.CutPrefix(imp, module)
			rest = strings.TrimPrefix(rest, "/")
			switch {
			case our && (rest == row.pkg || strings.HasPrefix(rest, row.pkg+"/") && row.pkg != ""):
			case our && !slices.Contains(row.may, rest):
				t.Errorf("%s imports %s: not allowed, since %q is %q", p.ImportPath, imp, pkg, row.reason)
			case !our && strings.Contains(strings.Split(imp, "/")[0], "."):
				checkHome(t, row.pkg, imp)
			}
		}
	}
}

func checkHome(t *testing.T, pkg, imp string) {
	t.Helper()
	for mod, allowed := range homes {
		if imp == mod || strings.HasPrefix(imp, mod+"/") {
			if !slices.Contains(allowed, pkg) {
				t.Errorf("package %q imports %s, whose home is %v", pkg, imp, allowed)
			}
			return
		}
	}
	t.Errorf("package %q imports %s, which has no home in imports_test.go: add one on purpose, and a line in RATIONALE.md", pkg, imp)
}

func list(t *testing.T) []listed {
	t.Helper()
	out, err := exec.Command("go", "list", "-json=ImportPath,Standard,Imports", "./...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []listed
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listed
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}
