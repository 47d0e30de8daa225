package node_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestCommandsKeepTheCatalogOfTenantsConsistent(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra")
	ctx, n, client := t.Context(), f.Member("fra-1").Node(), dialAdmin(t, f, "fra-1", f.Operator().Key).Client
	sites := pack(t, "sites", nil, perigee.Policy{})
	sites.SQL = map[string]perigee.Database{"tenants": {Many: true}}
	deploy(t, f, sites)

	acme := &storesFixture{T: t, db: sqltool.Database{Client: client, Function: "sites", Name: "tenants/acme"}}
	catalog := &storesFixture{T: t, db: sqltool.Database{Client: client, Function: "sites", Name: "tenants"}}
	eventually(t, time.Minute, "the creation", func() error {
		_, _, err := node.SQLOf(n).Tenants(n.View().Desired.Functions["sites"].Live, "tenants").Create(ctx, "acme", "")
		return err
	})
	acme.awaitQuery("CREATE TABLE t AS SELECT 'tea' AS v; SELECT v FROM t", "[[tea]]")

	if _, err := catalog.query("DELETE FROM _perigee_tenants"); err == nil || !strings.Contains(err.Error(), "name one") {
		t.Errorf("a statement in the catalog: %v", err)
	}
	for _, command := range []string{"delete", "import", "drop"} {
		_, err := client.Objects(ctx, "POST", []string{"sites", "sql:tenants", command}, url.Values{"object": {"acme"}}, nil)
		if err == nil || !strings.Contains(err.Error(), "holds the databases of tenants") {
			t.Errorf("objects %s: %v", command, err)
		}
	}

	t.Log("the stored catalog keeps the key many after its revisions are gone")
	_, err := f.Operator().Remove(ctx, "sites")
	noError(t, err)
	sites.SQL = map[string]perigee.Database{"tenants": {}}
	if _, _, err := deployAs(ctx, f.Operator(), sites); err == nil || !strings.Contains(err.Error(), "it was stored with many = true") {
		t.Fatalf("a deploy without the key: %v", err)
	}

	t.Log("the deletion of an unused catalog takes its databases along")
	deploy(t, f, pack(t, "sites", nil, perigee.Policy{}))
	eventually(t, time.Minute, "the deletion", func() error { return catalog.db.Delete(ctx) })
	eventually(t, time.Minute, "nothing is left", func() error {
		if all, err := client.State(ctx, "sites"); err != nil || len(all.All()) > 0 {
			return fmt.Errorf("%+v, %v", all, err)
		}
		return nil
	})
}

func TestDeployChecksTheMigrationsOfASplitsCandidate(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra")
	ctx, n := t.Context(), f.Member("fra-1").Node()
	adding := func(column string) function {
		fn := pack(t, "sites", nil, perigee.Policy{})
		fn.SQL = map[string]perigee.Database{"tenants": {Many: true, Migrations: "tenants"}}
		files := map[string][]byte{"tenants/1.sql": []byte("CREATE TABLE t (n)")}
		if column != "" {
			files["tenants/2.sql"] = []byte("ALTER TABLE t ADD " + column)
		}
		var err error
		fn.Archive, err = fn.WithMigrations(files)
		noError(t, err)
		return fn
	}
	deploy(t, f, adding(""))

	fn, split := adding("a"), admin.DeployOptions{Split: &perigee.SplitSettings{Percent: 10}}
	body := fn.Open()
	defer body.Close()
	_, err := f.Operator().DeployWith(ctx, split, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, func(admin.DeployEvent) {})
	noError(t, err)
	candidate := n.View().Desired.Functions["sites"].Split.Candidate
	eventually(t, time.Minute, "the creation", func() error {
		_, _, err := node.SQLOf(n).Tenants(candidate, "tenants").Create(ctx, "acme", "")
		return err
	})

	_, _, err = deployAs(ctx, f.Operator(), adding("b"))
	wantError(t, "an edit during the split", err, "2.sql of revision "+string(candidate.ID))

	t.Log("after the split, the deploy is refused, or warns if the candidate's bundle is gone")
	_, err = f.Operator().Rollback(ctx, "sites", admin.DeployOptions{})
	noError(t, err)
	_, events, err := deployAs(ctx, f.Operator(), adding("b"))
	if text := fmt.Sprint(err, events); !strings.Contains(text, "of revision "+string(candidate.ID)) {
		t.Errorf("an edit after the split: %s", text)
	}
}
