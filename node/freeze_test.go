package node

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/adminapi"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// files returns the files below a directory.
func files(t *testing.T, dir join.Dir) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(string(dir), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		out[path] = string(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Operations in progress in the old process fail with a retryable error, and nothing in the data directory changes.
func TestOldProcessRefusesWritesAfterHandover(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	rev, _, _ := s.sign(s.pack("late", guest("late"), perigee.Policy{}))
	blob := make([]byte, 4096)
	half, err := s.dataDirLease.Create(filepath.Join(string(s.dir), "bundles", "half"))
	if err != nil {
		t.Fatal(err)
	}
	defer half.Close()

	underway, ended := make(chan struct{}), make(chan error, 1)
	answer := httptest.NewRecorder()
	go s.trackPendingWrite(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		close(underway)
		<-r.Context().Done()
		ended <- peercall.OrRestarts(r.Context(), r.Context().Err())
		adminapi.WriteError(w, http.StatusServiceUnavailable, peercall.ErrRestarts)
	})).ServeHTTP(answer, httptest.NewRequest("POST", "/", nil))
	<-underway
	s.releaseDataDir(nil)
	if err := <-ended; !errors.Is(err, peercall.ErrRestarts) {
		t.Errorf("a request that was under way: %v", err)
	}
	was := files(t, s.dir)

	_, region, err := record.Sign(s.operator, s.membership.Genesis.Cluster, s.membership.Epoch, s.gossip.Now(), nil, &record.Region{Info: perigee.RegionInfo{Code: "zzz"}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = s.gossip.Submit(t.Context(), region)
	if gossip.RuleOf(err) != gossip.RuleRestart || !errors.Is(peercall.OrRestarts(t.Context(), err), peercall.ErrRestarts) {
		t.Errorf("Submit: %v", err)
	}
	for what, err := range map[string]error{
		"store a bundle": s.bundleStore.Put(t.Context(), digest.Sum(blob), int64(len(blob)), bytes.NewReader(blob)),
		"go on with one": second(half.Write(blob)),
		"start a canary": s.replicator.Ensure(t.Context(), rev, perigee.Warm, ""),
	} {
		if !errors.Is(err, peercall.ErrRestarts) {
			t.Errorf("%s: %v", what, err)
		}
	}
	late := httptest.NewRecorder()
	s.trackPendingWrite(http.NotFoundHandler()).ServeHTTP(late, httptest.NewRequest("POST", "/", nil))
	if late.Code != http.StatusServiceUnavailable || !strings.Contains(late.Body.String(), peercall.ErrRestarts.Error()) {
		t.Errorf("a new request: %d %s", late.Code, late.Body)
	}
	if now := files(t, s.dir); !maps.Equal(was, now) {
		t.Errorf("the process before went on writing: %d files, then %d", len(was), len(now))
	}
	s.adminSocket.Close() // a real successor inherits it
	next, err := New(singleConfig(t, s.dir))
	if err != nil {
		t.Fatal(err)
	}
	next.Close()
}

// TestDeployAbortedByNodeRestartReportsItAndChangesNothing checks that a deploy that is aborted after its response has started reports the
// restart as an error code, and has no effect.
func TestDeployAbortedByNodeRestartReportsItAndChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.run()
	p := s.pack("late", wasmtest.Answer("late"), perigee.Policy{})
	_, revision, pointer := s.sign(p)
	_, err := s.Client().Deploy(t.Context(), revision, pointer, strings.NewReader("not a bundle"), nil)
	if err == nil || errors.Is(err, admin.ErrRestarting) {
		t.Errorf("deploy of an invalid bundle: got %v, want an error other than ErrRestarting", err)
	}
	s.dataDirLease.Revoke(peercall.ErrRestarts)
	last, err := s.Client().Deploy(t.Context(), revision, pointer, p.Archive.Open(), nil)
	if last.Code != admin.CodeRestarting || !errors.Is(err, admin.ErrRestarting) || err.Error() != last.Error {
		t.Errorf("deploy during a restart: got code %q and error %v, want ErrRestarting with the node's message", last.Code, err)
	}
	if heads := s.gossip.Heads("late"); len(heads) > 0 {
		t.Errorf("the aborted deploy was recorded: %v", heads)
	}
}

func second[T any](_ T, err error) error { return err }

// The contacted node hands over its directory during the join. The machine retries with the same token and becomes a
// member.
func TestJoinDuringRestartCanBeRetried(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	stop := s.run()
	cfg := joiner(t, s.token(admin.TokenSpec{Kind: record.TokenNode, Region: "wdc"}))
	s.pendingWrites.Stop(t.Context())
	member.Wait(t, time.Minute, "joining while it restarts is refused for that", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := join.Join(ctx, cfg)
		return err != nil && strings.Contains(err.Error(), peercall.ErrRestarts.Error())
	})
	addr := s.cfg.Socket.LocalAddr().String()
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	again := singleConfig(t, s.dir)
	again.Listen = addr
	next, err := New(again)
	if err != nil {
		t.Fatal(err)
	}
	runNode(t, next)
	if _, err := join.Join(t.Context(), cfg); err != nil {
		t.Errorf("with the same token: %v", err)
	}
}

func TestNodeCountsAsContainersMainProcessIfPID1OrChildOfInit(t *testing.T) {
	for _, c := range []struct {
		pid, parent int
		first       string
		want        bool
	}{{1, 0, "perigee", true}, {7, 1, "tini", true}, {7, 1, "docker-init", true}, {7, 1, "systemd", false}, {7, 5, "tini", false}, {7, 1, "", false}} {
		if got := isContainerMainProcess(c.pid, c.parent, c.first); got != c.want {
			t.Errorf("process %d of %d below %q: %v", c.pid, c.parent, c.first, got)
		}
	}
}

func TestOldProcessRelaysStorageCallsIfItsSuccessorIsSlow(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.releaseDataDir(nil)
	passes := func(path string) bool {
		answer := httptest.NewRecorder()
		s.rejectAfterHandover(http.NotFoundHandler()).ServeHTTP(answer, httptest.NewRequest("POST", path, nil))
		return answer.Code == http.StatusNotFound
	}
	poll.Until(t, "a call to reach the handler that relays it", func() bool { return passes("/sql/shop/main") })
	if passes("/state/move/shop") {
		t.Error("a request that is no call has passed")
	}
}
