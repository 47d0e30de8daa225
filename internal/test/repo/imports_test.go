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

// layers has the order of the tree in ARCHITECTURE.md. A package imports only its own group, the groups of later layers and
// the root package. Test files may import anything.
var layers = [][]string{
	{"internal/test"},
	{"cmd"},
	{"builder", "node"},
	{"runtime"},
	{"edgeproxy", "gossip", "storage"},
	{"placement", "configs"},
	{"internal/bundle"},
	{"internal/cluster"},
	{"internal/manifest"},
	{"internal/reqctx"},
	{"internal/sys"},
}

// pure lists the packages that only make decisions. They import neither os nor any package of ours that does I/O.
var pure = []string{
	"placement", "placement/clientregion", "placement/routestats",
	"internal/cluster/feature", "internal/manifest", "internal/manifest/objectid", "internal/manifest/origin",
	"node/deploy/opening", "storage/queueformat",
}

type listed struct {
	ImportPath string
	Imports    []string
	Deps       []string
}

func TestGroupsImportOnlyLaterLayers(t *testing.T) {
	for _, p := range list(t) {
		group, layer := groupOf(p.ImportPath)
		if group == "" && p.ImportPath != module {
			t.Errorf("package %s belongs to no group: move it into one that ARCHITECTURE.md describes", p.ImportPath)
			continue
		}
		for _, imp := range p.Imports {
			if other, otherLayer := groupOf(imp); other != "" && other != group && otherLayer <= layer {
				t.Errorf("%s imports %s, but %q is not below %q", p.ImportPath, imp, other, group)
			}
		}
	}
}

// groupOf returns the group of a package and the index of its layer. The root package has no group, and comes last.
func groupOf(path string) (group string, layer int) {
	for i, groups := range layers {
		for _, group := range groups {
			if isUnder(path, module+"/"+group) {
				return group, i
			}
		}
	}
	return "", len(layers)
}

func TestPurePackagesDoNoIO(t *testing.T) {
	imports := map[string][]string{}
	for _, p := range list(t) {
		imports[strings.TrimPrefix(p.ImportPath, module+"/")] = p.Imports
	}

	for _, pkg := range append([]string{module}, pure...) {
		if imports[pkg] == nil {
			t.Errorf("the pure package %s does not exist", pkg)
		}
		for _, imp := range imports[pkg] {
			if !isPure(imp) {
				t.Errorf("the pure package %s imports %s", pkg, imp)
			}
		}
	}
}

// Other programs import node/admin, and compile everything that it does.
func TestAdminClientCompilesFewModules(t *testing.T) {
	const maxModules = 20

	recordRepository(t)
	out, err := exec.Command("go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", "./node/admin").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	modules := slices.Compact(slices.Sorted(strings.FieldsSeq(string(out))))

	if !slices.Contains(modules, module) || len(modules) > maxModules {
		t.Errorf("node/admin needs %d modules, want 1 to %d:\n%s", len(modules), maxModules, strings.Join(modules, "\n"))
	}
	for _, m := range modules {
		for _, server := range []string{"raft", "sqlite", "nats", "certmagic", "wazero"} {
			if strings.Contains(m, server) {
				t.Errorf("node/admin needs %s, which only a node should", m)
			}
		}
	}
}

// isPure accepts net and net/http, which the pure packages use for their types.
func isPure(path string) bool {
	if host, _, _ := strings.Cut(path, "/"); !strings.Contains(host, ".") {
		return !isUnder(path, "os", "syscall")
	}
	return path == module || path == "golang.org/x/net/idna" || slices.Contains(pure, strings.TrimPrefix(path, module+"/"))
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
