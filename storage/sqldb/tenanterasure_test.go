package sqldb

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/store"
)

// filesWith returns the files of all nodes that contain a text. Their paths begin with the node.
func (w *tenantWorld) filesWith(text string) (paths []string) {
	w.check(filepath.WalkDir(w.Dir, func(path string, _ fs.DirEntry, _ error) error {
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(text)) {
			paths = append(paths, strings.TrimPrefix(path, w.Dir)[1:])
		}
		return nil
	}))
	return paths
}

// plant creates a tenant with a text in its rows and its history.
func (a *app) plant(name, query, text string) {
	a.catalog("PUT", "/"+name+query, "201 ")
	for _, count := range []int{1, 30, 3000} {
		a.expect(name, fmt.Sprintf("INSERT INTO t VALUES (replace(hex(zeroblob(%d)), '00', '%s'))", count, text), "[]")
	}
	a.expect(name, "DELETE FROM t WHERE rowid = 2", "[]")
}

func (w *tenantWorld) historyOf(name string) pagedb.Reach {
	p := w.find(name)
	g := w.node(w.leaderOf(name)).cfg.Groups.CellReplica(w.View(), p.Cell)
	reach, err := pagedb.OpenCopy(g, store.ObjectDatabase(p.Ref.Namespace, p.Ref.ID), pagedb.Options{}).Reach(w.t.Context())
	w.check(err)
	return reach
}

func TestErasedTenantIsOnNoDisk(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		a := w.app("iad-1", firstSQL)
		a.plant("acme", "", "secret")
		a.plant("other", "", "public")
		history := w.historyOf("other")
		w.check(w.move("acme", "fra-1"))
		cell := w.find("acme").Cell
		w.AwaitMajority(cell.String())
		a.expect("acme", "INSERT INTO t VALUES ('secret')", "[]")

		down := slices.DeleteFunc(slices.Clone(twoContinents[3:]), func(id perigee.NodeID) bool { return id == w.leaderOf("acme") })[0]
		w.Stop(down)
		a.catalog("DELETE", "/acme", "200 ")
		groups := w.node("iad-1").cfg.Groups
		pending := groups.AwaitErasure(w.t.Context(), sites.Name, objectid.Anywhere)
		for _, path := range w.filesWith("secret") {
			node, _, _ := strings.Cut(path, string(filepath.Separator))
			if !strings.Contains(strings.Join(pending, "\n"), node) {
				w.t.Errorf("%s has the tenant, but the report is %q", path, pending)
			}
		}
		if len(pending) == 0 || !strings.Contains(pending[0], "node "+string(down)+" does not answer") {
			w.t.Errorf("while %s is down, the report is %q", down, pending)
		}

		w.start(down)
		poll.NoError(w.t, time.Minute, "the erasure", func() error {
			if pending := groups.AwaitErasure(w.t.Context(), sites.Name, objectid.Anywhere); len(pending) > 0 {
				return fmt.Errorf("pending: %q", pending)
			}
			return nil
		})
		if paths := w.filesWith("secret"); len(paths) > 0 {
			w.t.Errorf("the erasure is done, but the tenant is in %q", paths)
		}

		if after := w.historyOf("other"); after.Bytes == 0 || after.Bytes != history.Bytes || after.Oldest != history.Oldest {
			w.t.Errorf("the history of the other tenant has changed from %+v to %+v", history, after)
		}
		a.expect("other", "SELECT sum(length(n)) FROM t", "[[18006]]")
	})
}

func TestRestoreListsTenantThatItsCatalogLacks(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		dump := func(key group.Key) (parts [][]byte) {
			w.check(w.state("fra-1").Dump(w.t.Context(), key.String(), func(part []byte) error {
				parts = append(parts, bytes.Clone(part))
				return nil
			}))
			return parts
		}
		replace := func(node perigee.NodeID, key group.Key, parts [][]byte) {
			_, err := w.state(node).Replace(w.t.Context(), key.String(), func() (part []byte, err error) {
				if len(parts) == 0 {
					return nil, io.EOF
				}
				part, parts = parts[0], parts[1:]
				return part, nil
			})
			w.check(err)
		}

		a := w.app("fra-1", firstSQL)
		a.plant("early", "?jurisdiction=eu", "a")
		w.check(w.move("early", "fra-1")) // so that the catalog's dump lists the cell
		catalog := dump(group.Main(sites.Name))
		a.plant("late", "?jurisdiction=eu", "b")
		w.check(w.move("late", "fra-1"))
		key := w.find("late").Cell
		a.catalog("DELETE", "/early", "200 ")
		a.plant("early", "?jurisdiction=eu", "another")
		w.check(w.move("early", "fra-1"))
		renamed := "restored-" + objectid.ID(w.find("early").Ref.ID).String()[:32]
		cells := map[group.Key][][]byte{}
		for _, c := range group.Cells(w.View(), sites.Name)[1:] {
			cells[c.Key] = dump(c.Key)
		}
		a.catalog("DELETE", "/late", "200 ")
		a.plant("unsaved", "?jurisdiction=eu", "c")

		replace("iad-1", group.Main(sites.Name), catalog)
		time.Sleep(5 * time.Second)
		for key, parts := range cells {
			if key.AwaitsRestore(w.View()) {
				replace("fra-1", key, parts)
			}
		}
		time.Sleep(time.Minute)
		a.catalog("GET", "", `"name":"early","jurisdiction":"eu"`, `"name":"late","jurisdiction":"eu"`)
		a.catalog("GET", "/unsaved", "404 ")
		a.expect("late", "SELECT n FROM t LIMIT 1", `[["b"]]`)
		a.expect(renamed, "SELECT n FROM t LIMIT 1", `[["another"]]`)
		a.expect("early", "SELECT 1", "unavailable: the database tenants/early is in the catalog, but no cell has its data")

		// The replaced copies are set aside, and may have it too.
		a.catalog("DELETE", "/late", "200 ")
		pending := strings.Join(w.node("iad-1").cfg.Groups.AwaitErasure(w.t.Context(), sites.Name, objectid.EU), "\n")
		if !strings.Contains(pending, "perigee state discard "+key.String()) {
			w.t.Errorf("the report is %q", pending)
		}
	})
}

func TestPreviewStartsWithoutTenants(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		a := w.app("iad-1", firstSQL)
		a.plant("acme", "?jurisdiction=eu", "secret")
		a.plant("other", "", "secret")
		a.expect("other", "INSERT INTO t VALUES (replace(hex(zeroblob(150000)), '00', 'secret'))", "[]")
		conn := w.node("iad-1").Connect(sites.Name, "main")
		defer conn.Close()
		if resp := conn.Run(w.t.Context(), &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: "CREATE TABLE public (n)"}}}); resp.Error != nil {
			w.t.Fatal(resp.Error)
		}

		preview := &perigee.Manifest{
			Name:        "sites-preview-a",
			Environment: perigee.Environment{Of: sites.Name, Name: perigee.PreviewEnvironment, Branch: "a"},
			SQL:         map[string]perigee.Database{"tenants": {Many: true}, "main": {}},
		}
		copied, err := w.state("fra-1").CopyToPreview(w.t.Context(), sites.Name, preview)
		w.check(err)
		if len(copied.Stores) != 1 || copied.Stores[0].Bucket != "main" || len(copied.Empty)+len(copied.LeftOut) > 0 {
			w.t.Errorf("copied %+v", copied)
		}

		for text, want := range map[string]bool{"public": true, "secret": false, "acme": false} {
			inPreview := func(path string) bool { return strings.Contains(path, preview.Name) }
			if got := slices.ContainsFunc(w.filesWith(text), inPreview); got != want {
				w.t.Errorf("the preview's files have %q: %v", text, got)
			}
		}
	})
}

func TestRemovedFunctionKeepsTenantsInTheirJurisdiction(t *testing.T) {
	deployed := func(residency ...string) *perigee.Function {
		m := sites
		m.Placement.Residency = residency
		return &perigee.Function{Name: sites.Name, Live: &perigee.Revision{Manifest: m}}
	}
	setFunctions := func(w *tenantWorld, all map[string]*perigee.Function) {
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Functions = all })
	}

	t.Run("in a further cell", func(t *testing.T) {
		withTenants(t, twoContinents, func(w *tenantWorld) {
			w.app("iad-1", firstSQL).catalog("PUT", "/acme?jurisdiction=eu", "201 ")
			setFunctions(w, nil)
			if group.CheckKeepsCells(w.View(), deployed("us")) == nil {
				w.t.Error("a placement without a node in the EU was accepted")
			}
			w.check(group.CheckKeepsCells(w.View(), deployed()))
		})
	})

	t.Run("in cell 0", func(t *testing.T) {
		withTenants(t, []perigee.NodeID{"fra-1", "fra-2", "fra-3"}, func(w *tenantWorld) {
			resident := deployed("eu27")
			resident.Live.Manifest.ObjectPlacement = perigee.ObjectsAtPrimary
			setFunctions(w, map[string]*perigee.Function{sites.Name: resident})
			w.app("fra-1", firstSQL).catalog("PUT", "/acme?jurisdiction=eu", "201 ")
			setFunctions(w, nil)
			if err := w.state("fra-1").CheckKeepsJurisdictions(w.t.Context(), deployed()); err == nil || !strings.Contains(err.Error(), "perigee sql drop") {
				w.t.Errorf("a placement without the residency: %v", err)
			}
			w.check(w.state("fra-1").CheckKeepsJurisdictions(w.t.Context(), deployed("eu27")))

			// The tenants of a removed function remain even if the next revision does not declare them.
			w.Stop("fra-1")
			w.Stop("fra-2")
			if w.state("fra-3").CheckKeepsJurisdictions(w.t.Context(), &perigee.Function{Name: sites.Name, Live: &perigee.Revision{}}) == nil {
				w.t.Error("a placement without the residency was accepted during an outage")
			}
		})
	})
}
