package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

var admit = []string{os.Args[0], "admit"}

func quiet(t *testing.T) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// cluster starts nodes without simulated latency.
func cluster(t *testing.T, regions ...perigee.Region) *devcluster.Cluster {
	t.Helper()
	return clusterWith(t, devcluster.Config{Regions: regions})
}

// clusterWith is like cluster, but takes a full configuration.
func clusterWith(t *testing.T, cfg devcluster.Config) *devcluster.Cluster {
	t.Helper()
	cfg.NoLatency, cfg.Logger = true, quiet(t)
	return clustertest.Start(t, cfg)
}

// function is the input of a deploy.
type function struct {
	*perigee.Manifest
	*bundle.Archive
}

// pack packs a guest under a name. If wasm is nil, the guest responds with that name.
func pack(t *testing.T, name string, wasm []byte, policy perigee.Policy) function {
	t.Helper()
	if wasm == nil {
		wasm = wasmtest.Answer(name)
	}
	m, archive := clustertest.Pack(t, name, wasm, policy)
	return function{m, archive}
}

// deployAs deploys a function as the given user.
func deployAs(ctx context.Context, p *admin.UserClient, fn function) (admin.Deployed, []admin.DeployEvent, error) {
	body := fn.Open()
	defer body.Close()
	var events []admin.DeployEvent
	d, err := p.Deploy(ctx, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, func(e admin.DeployEvent) { events = append(events, e) })
	return d, events, err
}

// deploy deploys a function and waits until every running node sees all planned replicas as warm.
func deploy(t *testing.T, f *devcluster.Cluster, fn function) admin.Deployed {
	t.Helper()
	d, _, err := deployAs(t.Context(), f.Operator(), fn)
	if err != nil {
		t.Fatal(err)
	}
	warm(t, f, fn.Name, d.Revision)
	return d
}

func warm(t *testing.T, f *devcluster.Cluster, name string, rev perigee.RevisionID) {
	t.Helper()
	eventually(t, time.Minute, "warm on every planned holder", func() error {
		for _, m := range f.Members() {
			if !m.Running() {
				continue
			}
			s, _, err := m.Client().Function(t.Context(), name)
			if err != nil {
				return err
			}
			if s.Live.ID != rev || !s.Ready() || s.Rollout != nil {
				return fmt.Errorf("%s sees %s on %+v", m.ID(), s.Live.ID, s.Replicas)
			}
		}
		return nil
	})
}

var eventually = poll.NoError

// answer is the response that a client received.
type answer struct {
	status  int
	body    string
	receipt edgeproxy.Receipt
}

// get requests the root path of a function from a member's HTTPS listener.
func get(ctx context.Context, f *devcluster.Cluster, m *devcluster.Member, name string) (answer, error) {
	client := f.Client(m)
	defer client.CloseIdleConnections()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+name+".localhost/", nil)
	if err != nil {
		return answer{}, err
	}
	resp, err := client.Do(r)
	if err != nil {
		return answer{}, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	receipt, _ := edgeproxy.ReceiptOf(resp.Header)
	return answer{resp.StatusCode, string(b), receipt}, err
}

// bundles lists a member's bundle files, including partial ones.
func bundles(t *testing.T, m *devcluster.Member) (names []string) {
	t.Helper()
	dir := filepath.Join(string(m.Dir), "bundles")
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			names = append(names, path)
		}
		if errors.Is(err, os.ErrNotExist) {
			return nil // the file was moved during the walk
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// wantError checks that err contains all the words.
func wantError(t *testing.T, what string, err error, words ...string) {
	t.Helper()
	if err == nil {
		t.Errorf("%s: no error, want one with %q", what, words)
		return
	}
	for _, w := range words {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("%s: error %q, want %q in it", what, err, w)
		}
	}
}

// served waits until every running node's gateway gives this response.
func served(t *testing.T, f *devcluster.Cluster, name, want string) {
	t.Helper()
	eventually(t, time.Minute, "answered "+want, func() error {
		for _, m := range f.Members() {
			if !m.Running() {
				continue
			}
			if a, err := get(t.Context(), f, m, name); err != nil || a.body != want {
				return fmt.Errorf("%s: %q, %v", m.ID(), a.body, err)
			}
		}
		return nil
	})
}
