package repo_test

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/inputs"
)

const module = "github.com/perigee-edge/perigee"

// groups lists what the packages of each group may import, besides the root package and their own group. A name stands for
// a directory and everything below it. The most specific name is a package's group. Test files may import anything.
// ARCHITECTURE.md describes the groups.
var groups = map[string][]string{
	// Pure packages make decisions and do no I/O.
	"placement":                {"internal/manifest", "internal/manifest", "internal/manifest", "internal/cluster/feature"},
	"budget":                   nil,
	"queue":                    nil,
	"schedule":                 nil,
	"webhook":                  nil,
	"bill":                     {"usage", "internal/sys/strict"},
	"internal/cluster/feature": nil,
	"internal/reqctx":          nil,
	"internal/manifest":        nil,
	"internal/manifest":        nil,
	"internal/manifest":        {"internal/manifest"},
	"internal/manifest":        {"internal/manifest"},
	"internal/manifest":        {"internal/manifest"},
	"node/deploy/opening":      {"internal/manifest", "placement"},
	"internal/bundle/transfer": nil,
	"placement/replicastats":   {"internal/sys/backoff", "placement"},
	"placement/routestats":     {"placement"},
	"node/trigger":             {"internal/cluster/feature", "placement"},

	// Foundations know nothing about gateways or nodes.
	"internal/sys":     nil,
	"runtime/wasm":     nil,
	"internal/cluster": {"internal/sys", "schedule", "webhook"},
	"runtime/lang":     {"internal/cluster/digest", "internal/test/need"},
	"runtime/host":     {"internal/sys", "internal/manifest", "internal/manifest/origin", "internal/manifest/objectid", "queue", "runtime/abi/tcp"},
	"storage":          {"internal/sys", "internal/reqctx/bookmark", "internal/manifest", "internal/manifest", "internal/cluster/feature", "placement/ingress", "internal/manifest", "internal/manifest", "internal/cluster/signedurl", "internal/manifest", "internal/manifest", "placement", "storage/nats"},

	// The components of a node do not import each other. They meet in the View and in small interfaces.
	"gossip":    {"internal/sys", "internal/cluster/digest", "internal/cluster/feature", "internal/cluster/identity", "internal/cluster/record", "placement"},
	"edgeproxy": {"internal/sys", "internal/reqctx/bookmark", "internal/manifest", "placement/clientregion", "internal/manifest", "internal/manifest", "internal/cluster/feature", "internal/reqctx", "placement/ingress", "internal/bundle/jobs", "internal/reqctx", "internal/manifest", "internal/manifest", "placement/replicastats", "internal/manifest", "placement/routestats", "internal/reqctx", "internal/cluster/signedurl", "placement"},
	"runtime":   {"internal/sys", "runtime/wasm", "runtime/host", "internal/cluster/digest", "internal/manifest/origin", "internal/reqctx", "internal/manifest/spin", "storage/sqldb/sqlapi"},
	"state":     {"internal/sys", "storage", "storage/backupfile", "internal/manifest", "internal/cluster/feature", "internal/manifest", "internal/manifest", "internal/manifest", "placement", "queue"},
	"usage":     {"internal/sys", "internal/cluster/digest"},
	"configs":   {"internal/sys", "internal/manifest/origin"},

	// A node assembles the components. It never builds a function.
	"internal/ops": {"internal/sys", "internal/cluster", "edgeproxy", "gossip", "placement", "node/admin", "node/peercall", "node/join"},
	"node": {
		"internal/sys", "internal/cluster", "runtime/container", "runtime/host", "runtime/lang/engine", "internal/ops", "storage",
		"budget", "edgeproxy", "gossip", "placement", "queue", "runtime", "schedule", "state", "usage", "webhook",
	},

	// These read the components of a node, and no component imports them. Diagnosis uses only their types and pure functions.
	"node/access": {"internal/cluster", "storage/group", "gossip", "placement", "node/peercall", "node/deploy"},
	"node/monitor/diagnosis": {
		"internal/cluster", "runtime/lang/engine", "node/routeprofile", "node/certs", "node/monitor/traffic", "node/preupgrade", "node/admin", "storage", "internal/sys/clustertime", "internal/sys/timeslice", "internal/sys/truncate", "edgeproxy/gateways", "gossip", "placement", "runtime", "state",
		"node/admin", "node/billing", "node/peercall", "node/trigger/cron", "node/object", "node/trigger/queue", "node/certs", "node/worker", "node/workflow",
	},
	"node/monitor": {"internal/cluster", "internal/ops", "storage/group", "gossip", "node", "placement", "state"},
	"node/adminapi": {
		"internal/sys", "internal/cluster", "internal/ops", "storage",
		"edgeproxy", "gossip", "node", "placement", "queue", "runtime", "state", "usage",
	},

	// Continuous backup reads and rebuilds the stores of groups.
	"node/backup": {"internal/sys", "internal/cluster", "storage", "gossip", "placement", "node/admin"},

	// These run on the user's machine.
	"builder":      {"internal/sys", "internal/cluster", "runtime/host", "runtime/lang", "storage/sqldb/sqlapi", "runtime/wasm/component", "edgeproxy/geo", "schedule"},
	"internal/cli": commandImports,
	"cmd":          commandImports,

	// The rules of a site depend on its defaults, and a deploy checks them with the code that nodes run.
	"runtime/host/assets": {"internal/sys", "internal/bundle/selection"},

	// Containers are a second way to run a function, with the same host services.
	"runtime/container": {"internal/sys", "internal/cluster", "runtime/host", "runtime"},

	// A call to a Durable Object is checked against its ID.
	"internal/manifest": {"internal/manifest", "internal/manifest", "internal/manifest/objectid"},

	// The storage of a Durable Object is a set of host operations.
	"storage/objectdb": {"internal/sys/backoff", "internal/sys/buffers", "storage", "internal/manifest", "internal/cluster/feature", "internal/manifest", "runtime/host/hostcall"},

	// The place of a Durable Object depends on the calls that it makes.
	"storage/objectdb/locality": {"internal/sys/backoff", "internal/manifest", "storage", "internal/reqctx/roundtrip", "placement"},

	// A restore rebuilds the data of functions outside any node.
	"node/backup/restore": {"internal/sys", "internal/cluster", "node/admin", "node/backup", "node/backup/restore", "storage", "gossip", "placement", "state", "node/admin", "node/join"},

	// An import checks its input against the limits of the stores.
	"node/backup/restore": {"internal/sys", "internal/bundle/selection", "internal/manifest", "internal/manifest", "storage", "state", "node/admin"},

	// The region of a call depends on which callers rules apply.
	"placement/clientregion": {"internal/manifest", "placement"},

	// DNS challenges are subject to residency rules.
	"placement/ingress": {"internal/sys/osnet", "internal/cluster/feature", "internal/manifest", "placement"},

	// The pipeline runs guest code to compile Python and to take snapshots.
	"builder/pipeline": {"internal/sys", "builder", "internal/cluster", "runtime/lang", "runtime"},

	// This tool reads the engine's code.
	"runtime/lang/engine/findaddresses": {"runtime/lang", "runtime/wasm/wasmbin"},

	// The tour assembles its own small function, so that it needs no compiler.
	"cmd/perigee/tour": append([]string{"runtime/wasm/wasmbin/wasmtest"}, commandImports...),

	"internal/test": append([]string{"gossip", "storage", "runtime/wasm"}, commandImports...),
}

var commandImports = []string{
	"internal/sys", "builder", "internal/cli", "internal/cluster", "runtime/container", "runtime/host", "runtime/lang", "internal/ops", "internal/test/inputs", "internal/test/need",
	"storage/blob", "storage/objectdb", "internal/manifest/objectid", "storage/sqldb/sqlapi",
	"storage/sqldb/hrana", "storage/sqldb/sqlapi", "storage/blob/s3api",
	"storage/group", // for the names of cells
	"bill", "configs", "edgeproxy", "node", "placement", "queue", "runtime", "schedule", "state", "usage",
}

// libraryUsers confines each third-party module to the directories that may import it. Nil means any package with I/O.
var libraryUsers = map[string][]string{
	"github.com/tetratelabs/wazero":        {"runtime", "runtime/lang/engine/enginetest"},
	"github.com/coder/websocket":           {"runtime/host/websocket"},
	"github.com/hashicorp/memberlist":      {"gossip"},
	"github.com/hashicorp/golang-lru/v2":   {"edgeproxy", "runtime/container/network", "runtime/host", "storage/blob"},
	"github.com/clipperhouse/uax29/v2":     {"runtime/host/intl"},
	"github.com/caddyserver/certmagic":     {"edgeproxy"},
	"github.com/klauspost/compress":        {"edgeproxy", "runtime/container/sandbox", "runtime/lang/engine", "runtime/host", "node/backup", "builder/image", "internal/bundle/selection", "internal/bundle/transfer", "internal/cluster/peerlink"},
	"github.com/restic/chunker":            {"internal/bundle/transfer"},
	"github.com/maypok86/otter/v2":         {"edgeproxy"},
	"github.com/ianlancetaylor/demangle":   {"runtime/wasm"},
	"github.com/andybalholm/brotli":        {"edgeproxy", "runtime/host"},
	"go.opentelemetry.io/otel":             {"edgeproxy"},
	"github.com/miekg/dns":                 {"edgeproxy", "internal/sys/freshdns", "runtime/container/network", "node/monitor/probe", "internal/test"},
	"github.com/moby":                      {"runtime/container/sandbox", "builder/image"},
	"github.com/opencontainers":            {"runtime/container/sandbox"},
	"github.com/google/nftables":           {"runtime/container/sandbox"},
	"github.com/mdlayher/netlink":          {"runtime/container/sandbox"},
	"github.com/oschwald/geoip2-golang":    {"edgeproxy"},
	"github.com/oschwald/maxminddb-golang": {"edgeproxy"},
	"go.uber.org/zap":                      {"edgeproxy"},
	"github.com/nats-io":                   {"storage/nats"},
	"github.com/minio/highwayhash":         {"storage/nats"},
	"github.com/minio/minio-go/v7":         {"storage/blob", "internal/test"},
	"github.com/hanwen/go-fuse/v2":         {"internal/test"},
	"go.uber.org/goleak":                   {"internal/test"},
	"github.com/netresearch/go-cron":       {"schedule"},
	"github.com/quic-go/quic-go":           {"internal/cluster/peerlink", "internal/sys/handover", "node/monitor/probe", "edgeproxy", "internal/test"},
	"github.com/pires/go-proxyproto":       {"edgeproxy/conn"},
	"github.com/mholt/acmez":               {"node/certs", "edgeproxy"},
	"github.com/libdns":                    {"edgeproxy"},
	"github.com/fxamacker/cbor/v2":         {"internal/cluster", "storage"},
	"github.com/ncruces/go-sqlite3":        {"storage/store", "cmd/perigee/sqltool", "storage/sqldb/sqlrun", "internal/test"},
	"go.etcd.io/raft/v3":                   {"storage/replica"},
	"google.golang.org/protobuf":           {"storage/replica", "node/monitor/debugreport"},
	"github.com/zeebo/blake3":              {"internal/cluster/digest"},
	"lukechampine.com/blake3":              {"internal/cluster/digest"},
	"github.com/pelletier/go-toml/v2":      {"cmd/perigee", "internal/bundle", "builder", "internal/sys/strict"},
	"github.com/Masterminds/semver/v3":     {"builder"},
	"github.com/bmatcuk/doublestar/v4":     {"internal/sys/gitignore", "builder", "storage/sqldb/sqlapi"},
	"github.com/tailscale/hujson":          {"internal/sys/strict"},
	"go.yaml.in/yaml/v3":                   {"builder"},
	"github.com/evanw/esbuild":             {"builder/source", "runtime/lang/modules"},
	"github.com/spf13":                     {"cmd"},
	"github.com/fsnotify/fsnotify":         {"cmd", "internal/cli"},
	"golang.org/x/crypto":                  {"runtime/host/hostcall", "node/backup"},
	"filippo.io/age":                       {"node/backup"},
	"golang.org/x/term":                    {"cmd", "internal/cli"},
	"golang.org/x/text":                    {"internal/bundle", "runtime/host/intl", "internal/sys/gitignore", "internal/sys/strict"},
	"golang.org/x/net":                     {"cmd", "edgeproxy", "internal/cluster", "runtime/container", "runtime/host", "internal/sys", "node"},
	"golang.org/x/sys":                     nil,
	"golang.org/x/time":                    nil,
	"golang.org/x/sync":                    nil,
	"github.com/prometheus/client_golang":  nil,

	"github.com/google/go-containerregistry": {"builder/image", "internal/test"},
}

type listed struct {
	ImportPath string
	Name       string
	Standard   bool
	Imports    []string
}

func TestPackagesImportOnlyAllowedPackageGroups(t *testing.T) {
	for _, p := range list(t) {
		pkg := strings.TrimPrefix(p.ImportPath, module+"/")
		group := mostSpecific(groups, pkg)
		if group == "" && pkg != module {
			t.Errorf("package %s belongs to no group: move it into one that ARCHITECTURE.md describes", pkg)
			continue
		}
		for _, imp := range p.Imports {
			if ours, ok := strings.CutPrefix(imp, module+"/"); ok {
				if !isUnder(ours, group) && !isUnder(ours, groups[group]...) {
					t.Errorf("%s imports %s, but the group %q may import only %v", pkg, ours, group, groups[group])
				}
			} else if host, _, _ := strings.Cut(imp, "/"); strings.Contains(host, ".") && imp != module {
				checkLibraryUser(t, pkg, imp)
			}
		}
	}
}

func checkLibraryUser(t *testing.T, pkg, imp string) {
	t.Helper()
	library := mostSpecific(libraryUsers, imp)
	switch users := libraryUsers[library]; {
	case library == "":
		t.Errorf("%s imports the unlisted library %s: add it to imports_test.go, and give the reason in RATIONALE.md", pkg, imp)
	case users == nil && isUnder(pkg, module, "placement", "budget", "queue", "schedule", "webhook", "bill"):
		t.Errorf("the pure package %s imports %s", pkg, imp)
	case users != nil && !isUnder(pkg, users...):
		t.Errorf("%s imports %s, which only %v may use", pkg, imp, users)
	}
}

// mostSpecific returns the longest key that is pkg or a directory above it, or "" if there is none.
func mostSpecific(table map[string][]string, pkg string) (longest string) {
	for dir := range table {
		if isUnder(pkg, dir) && len(dir) > len(longest) {
			longest = dir
		}
	}
	return longest
}

func isUnder(pkg string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return pkg == dir || strings.HasPrefix(pkg, dir+"/") })
}

// recordRepository makes a test's cached result depend on all source files, for a child process that may read any of them.
func recordRepository(t *testing.T) { inputs.Tree(t, ".", ".git", "bin", "dist") }

func list(t *testing.T) []listed {
	t.Helper()
	recordRepository(t)
	out, err := exec.Command("go", "list", "-json=ImportPath,Name,Standard,Imports", "./...").Output()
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
