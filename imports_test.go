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
	{"internal/cluster/digest", []string{""}, "computes digests for everybody, so it may need nobody"},
	{"internal/cluster/record", []string{"", "internal/cluster/digest"}, "the one codec; what records mean is gossip's business"},
	{"internal/sys/strict", nil, "decodes TOML for manifests and settings"},
	{"internal/test/mutant", nil, "runs tests of other packages; for tests only"},
	{"internal/test/need", nil, "skips tests whose requirements are missing"},
	{"internal/test/gendoc", nil, "checks and updates generated reference pages"},
	{"internal/test/poll", nil, "waits for conditions in tests"},
	{"internal/test/stats", nil, "quantiles for tests and benchmarks"},
	{"internal/test/freeport", nil, "finds unused ports for tests and benchmarks"},
	{"internal/test/clustertest", []string{"", "runtime", "internal/cluster/bundle", "internal/cli/devcluster"}, "fixtures for tests with real nodes"},
	{"internal/test/apps", nil, "compares JavaScript apps with reference runtimes; has only tests"},
	{"internal/test/runner", nil, "runs go test and reports skipped tests"},
	{"internal/test/lossyfs", nil, "a disk whose power fails, for programs that use the system's files; for tests only"},
	{"internal/builder/release", nil, "generated files that the binary distributes"},
	{"internal/sys/listen", nil, "opens sockets, also on machines without IPv4"},
	{"internal/sys/heap", nil, "tunes garbage collection and stacks; knows no nodes"},
	{"internal/sys/handover", nil, "starts the next process; knows nothing of nodes"},
	{"internal/sys/atomicfile", nil, "files that are whole; what is in them is for their owners"},
	{"internal/sys/vfs", []string{"internal/sys/atomicfile"}, "files that survive; what is in them is for their owners"},
	{"internal/host/zoneinfo", nil, "time zones as files; knows no guests"},
	{"internal/cli/wan", []string{""}, "distances know regions, not nodes"},
	{"internal/test/lab", []string{"", "internal/cli/wan", "internal/test/lab/cluster", "internal/cluster/bundle", "internal/cluster/identity", "internal/cluster/record", "internal/wasm/wasmbin/wasmtest", "node"}, "runs the real binary in namespaces, for tests and measurements; looks at its clusters as an operator does"},
	{"internal/wasm/wasmbin", nil, "reads Wasm bytes and nothing else"},
	{"internal/wasm/component", []string{"internal/wasm/wasmbin"}, "makes one core module of a component; runs nothing"},
	{"internal/cluster/origin", []string{""}, "names of the outside world; opens nothing"},
	{"internal/host/egress", []string{"", "internal/cluster/origin"}, "how functions reach origins and one another; knows no routes"},
	{"internal/cluster/identity", []string{"", "internal/sys/atomicfile", "internal/cluster/digest", "internal/cluster/record", "internal/sys/strict"}, "keys, certificates, tokens"},
	{"internal/cluster/peerlink", []string{"", "internal/sys/heap", "internal/sys/listen", "internal/sys/handover", "internal/cluster/identity"}, "carries requests; does not know what is in them"},
	{"schedule", []string{""}, "pure: a schedule and the time in, what is due out"},
	{"webhook", nil, "pure: a request and secrets in, its event out"},
	{"queue", []string{""}, "pure: what becomes of a message after a try"},
	{"internal/sys/gitignore", nil, "matches paths against ignore rules"},
	{"internal/builder/pyproject", []string{"internal/sys/gitignore", "internal/sys/strict"}, "collects a Python project and its dependencies; knows no engine"},
	{"internal/cluster/bundle", []string{"", "internal/sys/gitignore", "webhook", "schedule", "internal/cluster/digest", "internal/sys/strict", "internal/cluster/origin", "internal/sys/vfs"}, "archives and manifests on one machine"},
	{"internal/lang/engine", []string{"", "internal/test/need", "internal/cluster/digest"}, "engines as files; runs nothing"},
	{"internal/builder/gobuild", []string{"internal/host/lambda", "internal/builder/release"}, "compiles Go programs on the author's machine"},
	{"internal/builder/project", []string{"", "internal/builder/dotenv", "internal/sys/gitignore", "internal/builder/gobuild", "internal/builder/pyproject", "schedule", "edgeproxy/geo", "internal/host/assets", "internal/cluster/bundle", "internal/lang/engine", "internal/builder/source", "internal/sys/strict", "internal/builder/wrangler"}, "loads and packs projects on the author's machine"},
	{"internal/builder/dotenv", []string{"internal/sys/strict"}, "parses .env files"},
	{"internal/builder/wrangler", []string{"internal/sys/strict"}, "reads Wrangler's configuration and knows no manifest"},
	{"internal/host/assets", []string{""}, "pure routing rules for static files"},
	{"internal/host/guestcache", nil, "stores opaque entries in memory"},
	{"internal/host/lambda", []string{"", "queue", "internal/host/hostcall"}, "converts events for guests in any language"},
	{"internal/lang", nil, "the runtime libraries as files"},
	{"internal/builder/source", []string{"internal/lang", "internal/builder/pyproject", "internal/sys/strict"}, "makes programs of files on the author's machine; knows no engine"},
	{"internal/cluster/backup", []string{"", "internal/cluster/digest", "internal/cluster/record"}, "the form of one file; knows neither state nor store"},
	{"internal/cluster/swarm", []string{""}, "pure: which slice to ask of whom; opens nothing"},
	{"configs", []string{"", "internal/sys/strict", "internal/cluster/origin"}, "settings of one node"},
	{"placement", []string{""}, "pure: decides from a View, knows no network"},
	{"gossip", []string{"", "internal/cluster/digest", "internal/cluster/record", "internal/cluster/identity", "internal/sys/vfs"}, "keeps the View; never decides"},
	{"internal/host/hostcall", []string{"runtime/abi/socket"}, "host services for language engines; independent of the language and of WebAssembly"},
	{"internal/host/intl", []string{"internal/host/hostcall"}, "locale-sensitive formatting as host operations; keeps no state for a guest"},
	{"runtime", []string{"", "internal/sys/heap", "internal/cluster/origin", "internal/host/lambda", "internal/host/intl", "internal/host/hostcall", "internal/sys/atomicfile", "internal/wasm/component", "internal/cluster/digest", "internal/wasm/wasmbin"}, "runs one function; knows no peers and no routes"},
	{"edgeproxy/conn", []string{""}, "what lies between a socket and the requests on it; knows no functions and no routes"},
	{"edgeproxy", []string{"", "internal/sys/heap", "internal/sys/listen", "placement", "internal/sys/handover"}, "from a client's socket to a response; peers are behind its interfaces"},
	{"state/engine", []string{"internal/sys/atomicfile"}, "keys and values on one disk; knows no nodes and no functions"},
	{"internal/storage/store", nil, "one function's database; knows no nodes"},
	{"internal/storage/replica", []string{"", "internal/sys/atomicfile", "internal/storage/store"}, "replicates databases; the caller decides on which nodes"},
	{"state", []string{"", "placement", "queue", "state/engine", "internal/sys/atomicfile", "internal/storage/replica", "internal/storage/store"}, "where buckets live and what requests are told; records and peers are behind its Config"},
	{"usage", []string{"", "internal/sys/atomicfile", "internal/cluster/digest", "internal/sys/vfs"}, "tables in files: knows keys and numbers, measures nothing"},
	{"node/control", []string{"", "gossip", "internal/cluster/peerlink"}, "how members ask one another, whatever the question"},
	{"node/billing", []string{"", "budget", "gossip", "internal/cluster/digest", "node/control", "usage"}, "what a node does with usage once it is counted; counts nothing"},
	{"node/admin", []string{"", "internal/cluster/queueaccess", "node/cron", "node/queue", "node/billing", "edgeproxy", "gossip", "placement", "state", "usage", "internal/cluster/bundle", "internal/cluster/digest", "internal/cluster/identity", "internal/cluster/peerlink", "internal/cluster/record"}, "what commands and nodes say to one another; answers nothing itself"},
	{"internal/ops/history", []string{"", "gossip", "node/admin", "node/control", "internal/cluster/record", "internal/sys/vfs"}, "keeps the list of changes after their records are garbage-collected"},
	{"node/join", []string{"", "internal/ops/history", "internal/sys/listen", "state", "gossip", "placement", "node/control", "internal/sys/atomicfile", "internal/cluster/backup", "internal/cluster/bundle", "internal/cluster/digest", "internal/cluster/identity", "internal/cluster/peerlink", "internal/cluster/record", "internal/sys/vfs"}, "how a machine becomes a member and stays one"},
	{"internal/cluster/queueaccess", []string{"", "internal/cluster/origin"}, "pure: which functions may send to a queue"},
	{"internal/ops/triggerset", []string{"", "placement"}, "pure: which triggers are in effect during a rollout, and since when"},
	{"node/trigger", []string{""}, "sends what no client sends, and follows what sets it off"},
	{"node/cron", []string{"", "internal/ops/triggerset", "placement", "node/trigger", "schedule", "state"}, "when schedules run; how requests travel is behind its Config"},
	{"node/events", []string{"", "internal/ops/triggerset", "placement", "edgeproxy", "node/queue", "node/trigger", "state", "webhook"}, "what happened becomes messages; how functions get them is node/queue's"},
	{"node/webcert", []string{"", "gossip", "placement", "edgeproxy/acme", "node/admin", "node/control", "internal/cluster/identity", "internal/cluster/record"}, "certificates and tickets of hosts: who orders them, who may have them"},
	{"node/logs", []string{"", "gossip", "runtime", "node/admin", "node/control"}, "lines of guests: kept here, merged for who asks"},
	{"internal/ops/traffic", []string{"", "edgeproxy", "gossip", "placement", "node/admin", "node/control"}, "records finished requests, and merges the records of all nodes"},
	{"node/worker", []string{"", "edgeproxy", "gossip", "placement", "runtime", "state", "usage", "node/billing", "node/control", "internal/sys/atomicfile", "internal/cluster/bundle", "internal/cluster/digest", "internal/host/assets", "internal/host/guestcache", "internal/host/egress", "internal/lang/engine", "internal/cluster/identity", "internal/cluster/swarm", "internal/sys/vfs", "internal/host/zoneinfo"}, "has and runs what the plan wants of one node"},
	{"node/deploy", []string{"", "internal/cluster/queueaccess", "runtime", "gossip", "placement", "state", "node/admin", "node/control", "node/worker", "internal/cluster/bundle", "internal/cluster/record"}, "takes deploys and moves; what holders do with them is the worker's"},
	{"node/queue", []string{"", "internal/cluster/queueaccess", "internal/ops/triggerset", "placement", "node/trigger", "queue", "state", "state/engine", "internal/cluster/origin"}, "brings messages to functions; where they wait is behind its Config"},
	{"internal/ops/restore", []string{"", "node/admin", "node/join", "internal/sys/atomicfile", "internal/cluster/backup"}, "sends backup data to running nodes"},
	{"node", []string{"", "internal/cluster/queueaccess", "internal/ops/history", "internal/ops/traffic", "internal/sys/listen", "internal/ops/triggerset", "internal/ops/restore", "queue", "node/events", "schedule", "node/cron", "node/queue", "node/billing", "edgeproxy/acme", "gossip", "placement", "runtime", "edgeproxy", "edgeproxy/dns", "edgeproxy/gateways", "edgeproxy/geo", "edgeproxy/measured", "edgeproxy/otlp", "state", "usage", "internal/cluster/backup", "internal/cluster/bundle", "internal/cluster/digest", "internal/host/egress", "internal/lang/engine", "internal/sys/handover", "internal/cluster/identity", "internal/cluster/origin", "internal/cluster/peerlink", "internal/cluster/record", "internal/sys/vfs"}, "wires one machine"},
	{"budget", []string{""}, "pure: who may spend what of an amount; asks nobody"},
	{"bill", []string{"", "internal/sys/strict", "usage"}, "pure: rows and a tariff in, lines out"},
	{"internal/cli/dashboard", []string{"", "node/admin", "node/billing", "node/cron", "node/queue", "placement", "schedule", "usage", "internal/test/need"}, "renders the responses of the admin API; starts no node and signs nothing"},
	{"internal/cli/devcluster", []string{"", "internal/sys/listen", "node", "internal/cli/wan", "internal/cluster/record", "internal/cluster/bundle", "internal/wasm/wasmbin/wasmtest"}, "several nodes in one process, for `perigee dev` and tests"},
	{"internal/test/sim", []string{"", "edgeproxy", "gossip", "placement", "runtime/overload", "internal/cli/wan", "internal/cluster/record", "internal/cluster/identity", "internal/test/stats"}, "the pure cores in simulated worlds; for tests and figures only"},
	{"cmd/perigee", []string{"", "internal/cli/dashboard", "internal/ops/traffic", "internal/sys/listen", "node/admin", "internal/builder/pyproject", "internal/builder/release", "internal/host/intl/cldr", "internal/ops/restore", "schedule", "queue", "node/queue", "state", "bill", "node/billing", "usage", "edgeproxy/acme", "node", "runtime", "runtime/snapshot", "placement", "configs", "internal/sys/atomicfile", "internal/cluster/bundle", "internal/cluster/digest", "internal/lang/engine", "internal/sys/handover", "internal/sys/heap", "internal/cluster/identity", "internal/cluster/record", "internal/cli/devcluster", "internal/builder/dotenv", "internal/cluster/origin", "internal/builder/project", "internal/builder/source", "internal/sys/strict", "edgeproxy"}, "the CLI: asks nodes, signs records"},
	{"internal/test/member", []string{"", "gossip", "node/control", "internal/cluster/bundle", "internal/cluster/identity", "internal/cluster/peerlink", "internal/cluster/record", "internal/test/poll"}, "members without a node, for tests of what is below package node"},
	{"internal/test/survive", []string{"", "gossip", "node", "node/admin", "queue", "state", "usage", "internal/test/lossyfs", "internal/wasm/wasmbin/wasmtest", "internal/cluster/backup", "internal/cluster/bundle", "internal/cluster/digest", "internal/cluster/identity", "internal/cluster/record", "internal/sys/vfs", "internal/sys/vfs/simdisk", "internal/test/freeport"}, "breaks what keeps things; for tests and measurements"},
}

// homes gives each third-party module the only packages of ours that may import it.
var homes = map[string][]string{
	"github.com/tetratelabs/wazero":        {"runtime"},
	"github.com/hashicorp/memberlist":      {"gossip"},
	"github.com/hashicorp/golang-lru/v2":   {"edgeproxy", "internal/host/guestcache", "internal/host/intl"},
	"github.com/clipperhouse/uax29/v2":     {"internal/host/intl"},
	"github.com/caddyserver/certmagic":     {"edgeproxy"},
	"github.com/klauspost/compress":        {"edgeproxy", "internal/lang/engine", "internal/host/hostcall"},
	"github.com/maypok86/otter/v2":         {"edgeproxy"},
	"github.com/andybalholm/brotli":        {"edgeproxy", "internal/host/hostcall"},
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
	"github.com/quic-go/quic-go":           {"internal/cluster/peerlink", "internal/sys/handover", "edgeproxy", "edgeproxy/conn", "internal/test/survive"},
	"github.com/pires/go-proxyproto":       {"edgeproxy/conn"},
	"github.com/mholt/acmez":               {"edgeproxy"},
	"github.com/libdns/rfc2136":            {"edgeproxy"},
	"github.com/fxamacker/cbor/v2":         {"internal/cluster/record", "internal/cluster/peerlink", "internal/cluster/identity", "internal/storage/store"},
	"github.com/ncruces/go-sqlite3":        {"internal/storage/store"},
	"go.etcd.io/raft/v3":                   {"internal/storage/replica"},
	"google.golang.org/protobuf":           {"internal/storage/replica"},
	"github.com/zeebo/blake3":              {"internal/cluster/digest"},
	"lukechampine.com/blake3":              {"internal/cluster/digest"},
	"github.com/pelletier/go-toml/v2":      {"internal/cluster/bundle", "internal/sys/strict"},
	"github.com/Masterminds/semver/v3":     {"internal/builder/source"},
	"github.com/bmatcuk/doublestar/v4":     {"internal/sys/gitignore", "internal/builder/project", "internal/builder/source"},
	"github.com/tailscale/hujson":          {"internal/sys/strict"},
	"go.yaml.in/yaml/v3":                   {"internal/builder/project", "internal/builder/source"},
	"github.com/evanw/esbuild":             {"internal/lang", "internal/builder/source"},
	"github.com/spf13/cobra":               {"cmd/perigee"},
	"github.com/spf13/pflag":               {"cmd/perigee"},
	"github.com/fsnotify/fsnotify":         {"cmd/perigee"},
	"golang.org/x/crypto":                  {"internal/host/hostcall"},
	"golang.org/x/term":                    {"cmd/perigee"},
	"golang.org/x/text":                    {"internal/cluster/bundle", "internal/host/intl"},
	"golang.org/x/net":                     {"internal/host/assets", "internal/cluster/origin", "internal/sys/handover", "edgeproxy", "edgeproxy/conn", "internal/host/egress"},
	"golang.org/x/sys":                     {"runtime", "internal/cluster/peerlink", "cmd/perigee", "edgeproxy", "edgeproxy/conn", "node", "internal/test/lab", "internal/sys/handover", "node/join"},
	"golang.org/x/time":                    {"gossip", "edgeproxy", "edgeproxy/conn", "internal/cluster/peerlink", "runtime", "node/join", "node/webcert"},
	"golang.org/x/sync":                    {"gossip", "edgeproxy", "internal/cluster/peerlink", "runtime", "node", "cmd/perigee", "internal/cli/devcluster", "node/worker", "state/engine"},
	"github.com/prometheus/client_golang":  {"gossip", "edgeproxy", "internal/cluster/peerlink", "internal/host/egress", "runtime", "node", "node/join", "internal/test/sim", "internal/ops/traffic", "node/worker", "node/deploy"},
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
