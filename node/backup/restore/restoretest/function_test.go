package restoretest

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
	"github.com/perigee-edge/perigee/storage/store"
)

const promotion = "POST /v1/records"

// twoRevisions backs up the value "old", and then deploys another revision with the value "new".
func (w *world) twoRevisions() (s *restore.Source, first, second perigee.RevisionID) {
	first = w.deploy("")
	w.bucket("PUT", "k", "old")
	s, second = w.backup(), w.deploy("ttl = '1h'")
	w.bucket("PUT", "k", "new")
	return s, first, second
}

func TestFailureAtAnyStepLeavesTheFunctionAsItWas(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	s, first, second := w.twoRevisions()
	for _, request := range []string{"/v1/restore", "/v1/functions/shop", "GET /v1/state", "/v1/nodes", "/v1/state-replace", promotion} {
		w.failing(fault{request: request}, w.restoring(s))
		w.expect(second, "new")
	}
	confirm := w.Confirm
	w.Confirm = func(string) error { return errInjected }
	w.failing(fault{}, w.restoring(s))
	w.expect(second, "new")

	w.Confirm = confirm
	w.failing(fault{request: promotion, late: true}, w.restoring(s)) // it has taken effect, and so is not undone
	w.expect(first, "old")
}

func TestInterruptedRestoreCanBeFinishedOrUndone(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	s, first, second := w.twoRevisions()
	promote := func(id perigee.RevisionID) {
		w.contains(w.advice(), fmt.Sprintf("perigee promote shop %s --rollout all", id))
		_, err := w.operator.Promote(w.ctx, "shop", id, admin.DeployOptions{Rollout: placement.RolloutAll})
		w.must(err)
	}

	w.failing(fault{request: "/v1/state-replace", late: true, lasts: true}, w.restoring(s))
	w.contains(w.asGuest(), "has not finished")
	meanwhile := w.backup()
	w.must(w.undo(w.advice()))
	w.expect(second, "new")
	w.contains(fmt.Sprint(w.restoring(meanwhile)()), "is from an unfinished restore")

	w.failing(fault{request: promotion, lasts: true}, w.restoring(s))
	repeated := w.failing(fault{request: promotion, lasts: true}, w.restoring(s))
	promote(first)
	w.expect(first, "old")

	w.failing(fault{request: "/v1/state-reinstate"}, func() error { return w.undo(repeated) })
	w.expect(first, "old")
	w.failing(fault{request: promotion}, func() error { return w.undo(repeated) })
	promote(second)
	w.expect(second, "new")
}

func TestRestoreFollowsAPrimaryThatMovesMeanwhile(t *testing.T) {
	w := newWorld(t, devcluster.Config{Regions: []perigee.Region{"ams"}})
	s, first, second := w.twoRevisions()
	var moved perigee.NodeID
	w.Confirm = func(string) error {
		moved = w.movePrimary()
		return nil
	}

	restored, err := w.RestoreFunction(w.ctx, s, "shop", false)
	w.must(err)
	if restored.State.Node != moved {
		t.Errorf("%s has replaced the data, want %s", restored.State.Node, moved)
	}
	w.expect(first, "old")

	w.must(w.undo(restored.Undo[0]))
	w.expect(second, "new")
}

// movePrimary makes the other of two nodes the primary, and waits until both know that.
func (w *world) movePrimary() perigee.NodeID {
	before, err := w.operator.State(w.ctx, "shop")
	w.must(err)
	members := w.nodes.Members()
	to := members[0].ID()
	if before.Primaries["shop"].Node == to {
		to = members[1].ID()
	}

	w.must(w.operator.MoveState(w.ctx, "shop", to))
	for _, m := range members {
		poll.NoError(w.t, time.Minute, "the new primary", func() error {
			s, err := w.connect(m).State(w.ctx, "shop")
			if err == nil && s.Primaries["shop"].Node != to {
				return fmt.Errorf("%s names %s", m.ID(), s.Primaries["shop"].Node)
			}
			return err
		})
	}
	return to
}

// asGuest has the live revision overwrite the value.
func (w *world) asGuest() string {
	client := w.nodes.Client(w.nodes.Members()[0])
	defer client.CloseIdleConnections()
	resp, err := client.Post("https://shop.localhost/", "", strings.NewReader("\x01xPUT http://carts.state.internal/k\n"))
	w.must(err)
	return w.read(resp.Body, nil)
}

func TestCodeThatIsDeployedAgainEndsTheHold(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	s, first, _ := w.twoRevisions()
	_, err := w.operator.Remove(w.ctx, "shop")
	w.must(err)
	w.failing(fault{request: "POST /v1/deploy"}, w.restoring(s))
	w.must(w.restoring(s)())
	w.expect(first, "old")

	const unknown = "0123456789ab" // as if the nodes had deleted the revision
	s.Backup.Desired().Functions["shop"].Live.ID = unknown
	w.bucket("PUT", "k", "new")
	w.failing(fault{request: "POST /v1/deploy", lasts: true}, w.restoring(s))
	w.contains(w.advice(), "by repeating")
	w.must(w.restoring(s)())
	w.expect(unknown, "old")
}

func TestDataOnlyWarnsOfAShorterTTL(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	s, _, second := w.twoRevisions()
	_, err := w.RestoreFunction(w.ctx, s, "shop", true)
	w.must(err)
	w.expect(second, "old")
	w.contains(w.warnings, "bucket carts a shorter ttl")
}

func TestResumeCanBeRepeatedAfterAFailureAtAnyStep(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	s, _, second := w.twoRevisions()
	node := w.nodes.Members()[0]
	w.must(node.Stop())
	w.must(os.RemoveAll(node.Dir.Path("buckets")))
	w.must(w.nodes.Restart(w.ctx, node))
	resume := func() error {
		_, err := w.Resume(w.ctx, []*restore.Source{s})
		return err
	}
	w.failing(fault{request: "GET /v1/restore"}, resume)
	for _, request := range []string{"/v1/status", "PUT /v1/restore"} {
		w.contains(w.failing(fault{request: request}, resume), "still pending: state of shop: run this command again")
	}
	w.must(resume())
	w.expect(second, "old")
}

func TestInterruptedCellsAndObjectsThatMovedAfterTheBackup(t *testing.T) {
	need.Long(t)
	w := newWorld(t, devcluster.Config{Regions: []perigee.Region{"ams", "syd"}, CodeDir: enginetest.CodeDir(t)})
	w.deployRooms()
	poll.NoError(t, 3*time.Minute, "cell 0 beside the client", func() error { return w.operator.MoveState(w.ctx, "shop", "ams-1") })
	w.must(w.nodes.WaitInSync(w.ctx))
	w.room("resident/r")
	w.roomCommand("resident", "move", "syd")
	w.room("mover/kept")
	w.room("deleted/revived")
	before := w.backup()
	w.contains(fmt.Sprint(before.Backup.Cells("shop")), "[shop@1]")
	w.roomCommand("mover", "move", "syd")
	w.roomCommand("deleted", "delete", "")
	var after *restore.Source
	poll.NoError(t, time.Minute, "the end of the move", func() error {
		after = w.backup()
		return after.Rebuild(w.ctx, []string{"shop"}, func(_ string, d restore.Data) error {
			return d.DB().View(func(tx *store.Tx) error {
				if tx.SealedBytes() > 0 {
					return errors.New("cell 0 still has a copy")
				}
				return nil
			})
		})
	})

	betweenCells := fault{request: "/v1/state-replace/shop@"}
	w.failing(betweenCells, w.restoring(after))
	w.contains(w.advice(), "by repeating")
	w.must(w.nodes.WaitInSync(w.ctx))
	_, err := w.Resume(w.ctx, []*restore.Source{before})
	w.must(err)
	w.contains(w.room("mover")+w.room("resident")+w.room("deleted"), "keptrempty")
	w.room("mover/later")
	w.roomCommand("mover", "move", "ams")
	w.contains(w.room("mover"), "later")

	poll.NoError(t, time.Minute, "the restore", w.restoring(before)) // the primary may be moving
	w.contains(w.room("mover")+w.room("deleted"), "keptrevived")
}

func (w *world) deployRooms() {
	dir := w.t.TempDir()
	w.must(os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte("name = 'shop'\nsource = 'index.js'\n[objects.Room]\nbindings = ['ROOMS']\n"), 0o600))
	w.must(os.WriteFile(filepath.Join(dir, "index.js"), []byte(`
		const parts = (r) => new URL(r.url).pathname.split("/");
		export class Room {
			constructor(ctx) { this.storage = ctx.storage; }
			async fetch(r) {
				if (parts(r)[2]) await this.storage.put("v", parts(r)[2]);
				return new Response(await this.storage.get("v") ?? "empty");
			}
		}
		export default { fetch: (r, env) => parts(r)[1] ? env.ROOMS.getByName(parts(r)[1]).fetch(r) : new Response() };`), 0o600))
	p, archive, err := pipeline.Build(w.ctx, dir, project.Options{}, true, io.Discard)
	w.must(err)
	body := archive.Open()
	defer body.Close()
	p.Manifest.ObjectPlacement = perigee.ObjectsNearUsers
	_, err = w.operator.DeployWith(w.ctx, admin.DeployOptions{Engine: engine.Find(p.Manifest.Engine).Component, Rollout: placement.RolloutAll}, p.Manifest, archive.Digest, perigee.Bytes(archive.Size), body, nil)
	w.must(err)
}

// room requests NAME or NAME/VALUE, and returns the room's value.
func (w *world) room(path string) (value string) {
	client := w.nodes.Client(w.nodes.Members()[0])
	defer client.CloseIdleConnections()
	poll.NoError(w.t, 3*time.Minute, path, func() error {
		resp, err := client.Get("https://shop.localhost/" + path)
		if err != nil {
			return err
		}
		if value = w.read(resp.Body, nil); resp.StatusCode != http.StatusOK {
			return errors.New(value)
		}
		return nil
	})
	return value
}

func (w *world) roomCommand(name, command, to string) {
	poll.NoError(w.t, 3*time.Minute, command, func() error {
		body, err := w.operator.Objects(w.ctx, "POST", []string{"shop", "Room", command}, url.Values{"object": {name}, "to": {to}}, nil)
		if err != nil {
			return err
		}
		return body.Close()
	})
}

func TestCopyOutlivesAShorterTTLAndStatusNamesItsRevision(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	w.deploy("ttl = '1h'")
	w.bucket("PUT", "k", "old")
	s, second := w.backup(), w.deploy("")
	w.bucket("PUT", "k", "new")
	restored, err := w.RestoreFunction(w.ctx, s, "shop", false)
	w.must(err)
	w.must(w.operator.ReinstateState(w.ctx, "shop", restored.State.Node, restored.State.Copy))
	var advice string
	poll.NoError(t, time.Minute, "the kept copy", func() error {
		h, err := w.operator.Health(w.ctx)
		if text := fmt.Sprint(h.Problems); strings.Contains(text, "only an older copy") {
			return errors.New(text)
		}
		for _, p := range h.Problems {
			if strings.Contains(p.Message, restored.State.Copy+" --revision") {
				advice = p.Message
				return nil
			}
		}
		return fmt.Errorf("%v, %v", h.Problems, err)
	})
	w.must(w.undo(advice))
	w.expect(second, "new")
}
