package restoretest

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// routed returns the keys that give a function a host and a residency.
func routed(host, residency string) string {
	return fmt.Sprintf("[[route]]\nhost = %q\n[placement]\nresidency = [%q]\n", host, residency)
}

func (w *world) deployOther(name, settings string) {
	w.t.Helper()
	w.must(w.nodes.Deploy(w.ctx, fmt.Sprintf("name = %q\nwasm = 'f.wasm'\n%s", name, settings), string(wasmtest.Answer(name))))
}

// submit signs a record for shop that no command would, and sends it after the other records.
func (w *world) submit(ptr *record.Pointer, others ...[]byte) error {
	_, old, _ := w.operator.Function(w.ctx, "shop") // a removed function has a record to replace too
	ptr.Function = "shop"
	_, err := w.operator.Submit(w.ctx, append(others, w.sign(ptr, old.Heads))...)
	return err
}

func (w *world) sign(payload record.Payload, parents []perigee.Digest) []byte {
	s, err := w.operator.Status(w.ctx)
	w.must(err)
	_, raw, err := record.Sign(w.operator.Key, w.operator.Cluster, w.operator.Epoch, s.Now, parents, payload)
	w.must(err)
	return raw
}

func TestNoWayOfGoingLiveTakesAnotherFunctionOffline(t *testing.T) {
	w := newWorld(t, devcluster.Config{Regions: []perigee.Region{"wdc"}})
	harmful := routed("shop.tenants.test", "fra")
	first := w.deploy(harmful)
	saved := w.function().Live
	w.Admin = w.connect(w.nodes.Member("fra-1"))
	w.operator = w.Admin
	w.bucket("PUT", "k", "old")
	backup := w.backup()
	backup.Machine.Claims.Region = "fra"

	second := w.deploy(routed("shop.example.test", "fra"))
	w.bucket("PUT", "k", "new")
	w.deployOther("tenants", routed("*.tenants.test", "wdc"))
	w.must(w.nodes.WaitInSync(w.ctx))

	records := map[perigee.RevisionID]perigee.Digest{}
	for _, r := range w.function().Revisions {
		records[r.ID] = r.Record
	}
	refused := func(way string, err error) {
		t.Helper()
		w.contains(fmt.Sprint(way, ": ", err), "no gateway could hold the key of *.tenants.test")
	}
	all := admin.DeployOptions{Rollout: placement.RolloutAll}

	refused("deploy", w.nodes.Deploy(w.ctx, "name = 'shop'\nwasm = 'f.wasm'\n"+harmful, string(wasmtest.Relay())))
	_, err := w.operator.Rollback(w.ctx, "shop", all)
	refused("rollback", err)
	_, err = w.operator.Promote(w.ctx, "shop", first, all)
	refused("promotion", err)
	split := &record.Split{Revision: records[first], Settings: perigee.SplitSettings{Percent: 10, MaxErrors: 5}}
	refused("split", w.submit(&record.Pointer{Revision: records[second], Split: split}))
	again := w.sign(&record.Revision{Manifest: saved.Manifest, Bundle: saved.Bundle, Size: saved.Size}, nil)
	refused("records without an upload", w.submit(&record.Pointer{Revision: record.ID(again)}, again))

	// A restore stops before it asks, and so before it replaces any data.
	w.Confirm = func(string) error { return errInjected }
	refused("restore", w.restoring(backup)())
	w.expect(second, "new")

	// A route below the wildcard is harmless while the residencies overlap.
	w.deployOther("inner", routed("inner.tenants.test", "wdc"))
	_, err = w.operator.SetPlacement(w.ctx, "inner", &perigee.Policy{Residency: []string{"fra"}}, "")
	refused("change of placement", err)

	_, err = w.operator.Remove(w.ctx, "shop")
	w.must(err)
	refused("restore of a removed function", w.restoring(backup)())
}

func TestCheckOfTheProjectStopsNeitherRollbackNorRestore(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	const shared = "[state.prices]\nfunction = 'catalog'\n"
	w.deployOther("catalog", "[state.prices]\nallowed_functions = ['shop']\n")
	first := w.deploy(shared)
	w.bucket("PUT", "k", "old")
	backup := w.backup()
	w.deploy("")

	w.deployOther("catalog", "[state.prices]\n")
	err := w.nodes.Deploy(w.ctx, "name = 'shop'\nwasm = 'f.wasm'\n[state.carts]\n"+shared, string(wasmtest.Relay()))
	w.contains(fmt.Sprint(err), "allowed_functions")

	_, err = w.operator.Rollback(w.ctx, "shop", admin.DeployOptions{Rollout: placement.RolloutAll})
	w.must(err)
	w.expect(first, "old")

	// Without the function, the restore has to deploy the code. It keeps the release that built it.
	_, err = w.operator.Remove(w.ctx, "shop")
	w.must(err)
	backup.Backup.Desired().Functions["shop"].Live.Manifest.Compatibility = "0.6"
	w.must(w.restoring(backup)())
	w.expect(first, "old")
	w.contains(w.function().Live.Manifest.Compatibility, "0.6")
}

func TestRestoreReturnsToATimeBeforeAClassOfObjects(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	first := w.deploy("")
	w.bucket("PUT", "k", "old")
	backup, live := w.backup(), w.function().Live

	// Only the record matters here, so the revision needs no program with the class.
	m := live.Manifest
	m.Objects = map[string]perigee.ObjectClass{"Room": {}}
	withClass := w.sign(&record.Revision{Manifest: m, Bundle: live.Bundle, Size: live.Size}, nil)
	w.must(w.submit(&record.Pointer{Revision: record.ID(withClass), Rollout: placement.RolloutAll}, withClass))
	poll.NoError(t, time.Minute, "the revision with the class", func() error {
		if id := w.function().Live.ID; id == first {
			return fmt.Errorf("%s is live", id)
		}
		return nil
	})

	_, err := w.operator.Promote(w.ctx, "shop", first, admin.DeployOptions{Rollout: placement.RolloutAll})
	w.contains(fmt.Sprint(err), "would become unreachable")
	w.must(w.restoring(backup)())
	w.expect(first, "old")
}

func TestDeployKeyCannotPassARevisionOffAsRestored(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	w.deploy("")
	token, err := w.operator.CreateToken(w.ctx, admin.TokenSpec{Kind: record.TokenDeploy, Scope: record.Scope{Functions: []string{"shop"}}})
	w.must(err)
	login, err := join.Login(w.ctx, token)
	w.must(err)

	fn := w.function()
	m := fn.Live.Manifest
	m.State = map[string]perigee.Bucket{"prices": {Function: "catalog"}}
	deployer := *w.operator
	deployer.Key = login.Key
	w.operator = &deployer
	revision := w.sign(&record.Revision{Manifest: m, Bundle: fn.Live.Bundle, Size: fn.Live.Size, Message: perigee.RestoredMessage(fn.Live.OriginalID())}, nil)
	pointer := w.sign(&record.Pointer{Function: "shop", Revision: record.ID(revision)}, fn.Heads)

	_, err = deployer.Client.Deploy(w.ctx, revision, pointer, http.NoBody, nil)
	w.contains(fmt.Sprint(err), "belongs to catalog, which is not deployed")
}
