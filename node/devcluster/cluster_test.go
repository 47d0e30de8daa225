package devcluster_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

// hello packs a small guest with the given placement.
func hello(t *testing.T, policy perigee.Policy) (*perigee.Manifest, *bundle.Archive) {
	t.Helper()
	return clustertest.Pack(t, "hello", wasmtest.Answer("hello\n"), policy)
}

func start(t *testing.T, near bool, regions ...perigee.Region) *devcluster.Cluster {
	t.Helper()
	return startWith(t, devcluster.Config{NoLatency: near, Regions: regions})
}

var startWith = clustertest.Start

func deploy(t *testing.T, f *devcluster.Cluster, m *perigee.Manifest, archive *bundle.Archive) perigee.RevisionID {
	t.Helper()
	began := time.Now()
	body := archive.Open()
	defer body.Close()
	d, err := f.Operator().Deploy(t.Context(), m, archive.Digest, perigee.Bytes(archive.Size), body, nil)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "warm on every planned holder", func() error {
		for _, member := range f.Members() {
			if !member.Running() {
				continue
			}
			s, _, err := member.Client().Function(t.Context(), m.Name)
			if err != nil {
				return err
			}
			if s.Live.ID != d.Revision || !s.Ready() {
				return fmt.Errorf("%s sees %+v", member.ID(), s.Replicas)
			}
		}
		return nil
	})
	t.Logf("warm everywhere after %v", time.Since(began).Round(time.Millisecond))
	return d.Revision
}

var eventually = poll.NoError

type response struct {
	status  int
	body    string
	receipt edgeproxy.Receipt
	took    time.Duration
}

func get(t *testing.T, f *devcluster.Cluster, m *devcluster.Member, header ...string) response {
	t.Helper()
	r, err := try(t.Context(), f, m, header...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func try(ctx context.Context, f *devcluster.Cluster, m *devcluster.Member, header ...string) (response, error) {
	client := f.Client(m)
	defer client.CloseIdleConnections()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://hello.localhost/", nil)
	if err != nil {
		return response{}, err
	}
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	began := time.Now()
	resp, err := client.Do(r)
	if err != nil {
		return response{}, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return response{}, err
	}
	receipt, err := edgeproxy.ParseReceipt(resp.Header.Get(edgeproxy.ReceiptHeader))
	return response{resp.StatusCode, string(b), receipt, time.Since(began)}, err
}

// TestRequestsGoToNearestPinnedReplica deploys to three regions. It checks which node responds, that a hop adds the
// network latency, that pins hold and can move, and which steering a client may request.
func TestRequestsGoToNearestPinnedReplica(t *testing.T) {
	f := start(t, false, "fra", "wdc", "syd")
	m, archive := hello(t, perigee.Policy{Pin: []string{"fra", "wdc"}})
	deploy(t, f, m, archive)
	fra, wdc, syd := f.Member("fra-1"), f.Member("wdc-1"), f.Member("syd-1")

	if r := get(t, f, fra); r.status != 200 || r.receipt.Node != "fra-1" || r.receipt.Entry != "fra" {
		t.Errorf("from fra: %+v", r)
	}
	if r := get(t, f, wdc); r.status != 200 || r.receipt.Node != "wdc-1" {
		t.Errorf("from wdc: %+v", r)
	}
	// Latency is measured, and it is inflated while the machine has no idle CPU.
	eventually(t, time.Minute, "from syd the nearer holder answers, after the distance to it", func() error {
		want, r := f.RoundTripTime("syd", "wdc"), get(t, f, syd)
		if r.receipt.Node != "wdc-1" || r.took < want*9/10 || r.took > want+want/2+100*time.Millisecond {
			return fmt.Errorf("want wdc-1 after about %v: %+v", want, r)
		}
		return nil
	})
	if r := get(t, f, syd, "Perigee-Prefer-Region", "fra"); r.receipt.Node != "fra-1" {
		t.Errorf("syd prefers fra: %+v", r)
	}
	if r := get(t, f, fra, "Perigee-Force-Region", "syd"); r.status == 200 {
		t.Errorf("the function does not let clients force a region: %+v", r)
	}

	m.Placement = perigee.Policy{Pin: []string{"syd"}}
	deploy(t, f, m, archive)
	for _, from := range f.Members() {
		if r := get(t, f, from); r.status != 200 || r.receipt.Node != "syd-1" {
			t.Errorf("from %s, pinned to syd: %+v", from.ID(), r)
		}
	}
	if err := syd.Stop(); err != nil {
		t.Fatal(err)
	}
	if r := get(t, f, fra); r.status != http.StatusServiceUnavailable || !strings.Contains(r.body, `pin = ["syd"]`) || r.receipt.Reason != "refused" {
		t.Errorf("pinned to a region that is down: %+v", r)
	}
	if err := f.Restart(t.Context(), syd); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "answers again after the restart", func() error {
		if r := get(t, f, fra); r.status != 200 {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
}

func TestTenNodesRunInOneProcess(t *testing.T) {
	need.LongOrRace(t) // not parallel, because ten nodes would starve the clusters of other tests
	f := start(t, true, "fra", "fra", "wdc", "wdc", "syd", "syd", "tok", "sao", "lon", "mad")
	m, archive := hello(t, perigee.Policy{})
	rev := deploy(t, f, m, archive)
	for _, member := range f.Members() {
		if r := get(t, f, member); r.status != 200 || r.receipt.Revision != rev {
			t.Errorf("from %s: %+v", member.ID(), r)
		}
	}
	// On a busy machine, an unresponsive node may be temporarily replaced by an extra replica.
	eventually(t, time.Minute, "two planned replicas, and otherwise only advance replicas", func() error {
		s, _, err := f.Members()[0].Client().Function(t.Context(), "hello")
		if err != nil {
			return err
		}
		var replicas []perigee.NodeID
		for _, v := range s.Plan.Verdicts {
			isWarm := slices.ContainsFunc(s.Replicas, func(h admin.Replica) bool { return h.Node == v.Node && h.Warmth == perigee.Warm })
			if isWarm && !v.InAdvance {
				replicas = append(replicas, v.Node)
			}
		}
		if len(replicas) != 2 {
			return fmt.Errorf("%v are warm", replicas)
		}
		return nil
	})
}

// This holds even if the deploy is sent through that node.
func TestNodeOutsideResidencyStoresNoBundleOrTLSKey(t *testing.T) {
	t.Parallel()
	f := start(t, true, "wdc", "fra", "mad")
	m, archive := hello(t, perigee.Policy{Residency: []string{"eu"}})
	deploy(t, f, m, archive)
	outside := f.Member("wdc-1")
	if r := get(t, f, outside); r.status != 200 || !slices.Contains([]perigee.Region{"fra", "mad"}, r.receipt.Region) {
		t.Errorf("entered in wdc: %+v", r)
	}
	if r := get(t, f, outside); r.receipt.Via != "wdc" || r.receipt.Entry == "wdc" {
		t.Errorf("the TLS ended in %q, via %q", r.receipt.Entry, r.receipt.Via)
	}
	if stored := bundles(t, outside); len(stored) > 0 {
		t.Errorf("wdc-1 stores %v", stored)
	}
	if found := keys(t, outside); len(found) > 0 {
		t.Errorf("wdc-1 has keys of the host: %v", found)
	}
	if len(keys(t, f.Member("fra-1")))+len(keys(t, f.Member("mad-1"))) == 0 {
		t.Error("nobody has a key of the host: the check above checks nothing")
	}
	e, err := outside.Client().ExplainRoute(t.Context(), "https://hello.localhost/", "wdc", "", "", "")
	if err != nil || e.Passed == nil || e.Passed.Node != "wdc-1" || e.Passed.Rule != `residency = ["eu"]` || e.Region == "wdc" || len(e.Candidates) == 0 {
		t.Errorf("explained: %+v, %v", e, err)
	}
	for _, id := range []perigee.NodeID{"fra-1", "mad-1"} {
		if stored := bundles(t, f.Member(id)); len(stored) != 1 {
			t.Errorf("%s stores %v", id, stored)
		}
	}
	m.Placement = perigee.Policy{Residency: []string{"as"}}
	body := archive.Open()
	defer body.Close()
	_, err = f.Operator().Deploy(t.Context(), m, archive.Digest, perigee.Bytes(archive.Size), body, nil)
	if err == nil || !strings.Contains(err.Error(), "residency") {
		t.Errorf("deploy that no node satisfies: %v", err)
	}
}

// keys lists the hosts' private keys on a member's disk.
func keys(t *testing.T, m *devcluster.Member) (names []string) {
	t.Helper()
	err := filepath.WalkDir(filepath.Join(string(m.Dir), "web"), func(path string, e os.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(path, ".key") {
			names = append(names, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// bundles lists a member's bundle files, including partial ones.
func bundles(t *testing.T, m *devcluster.Member) (names []string) {
	t.Helper()
	err := filepath.WalkDir(filepath.Join(string(m.Dir), "bundles"), func(path string, e os.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			names = append(names, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// The replica is cut off without warning. Another node must serve the next request promptly.
func TestRequestFailsOverWhenReplicaIsCutOff(t *testing.T) {
	t.Parallel()
	f := start(t, true, "fra", "wdc", "syd")
	m, archive := hello(t, perigee.Policy{Pin: []string{"wdc", "syd"}, Prefer: []string{"wdc"}})
	deploy(t, f, m, archive)
	fra := f.Member("fra-1")
	inWashington := func() error {
		if r := get(t, f, fra); r.receipt.Node != "wdc-1" {
			return fmt.Errorf("%+v", r)
		}
		return nil
	}
	eventually(t, time.Minute, "runs in wdc, which is preferred", inWashington)
	f.SetPartitioned("wdc", true)
	if r := get(t, f, fra); r.status != 200 || r.receipt.Node != "syd-1" || r.took > 20*time.Second {
		t.Errorf("with wdc cut off: %+v", r)
	}
	f.SetPartitioned("wdc", false)
	eventually(t, time.Minute, "runs in wdc again", inWashington)
}

// Other goroutines inspect the member concurrently.
func TestMemberCanBeKilledAndRestarted(t *testing.T) {
	t.Parallel()
	f := start(t, true, "fra", "wdc")
	wdc := f.Member("wdc-1")
	var looks sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer looks.Wait()
	defer cancel()
	looks.Go(func() {
		for ctx.Err() == nil {
			_, _, _ = wdc.HTTPS(), wdc.View(), wdc.Running()
			if id := wdc.ID(); id != "wdc-1" {
				t.Errorf("id %s", id)
			}
			time.Sleep(time.Millisecond) // leave CPU time for the nodes
		}
	})
	if err := wdc.Kill(); err != nil || wdc.Running() {
		t.Fatalf("kill: %v, running %v", err, wdc.Running())
	}
	if err := f.Restart(t.Context(), wdc); err != nil {
		t.Fatal(err)
	}
	if err := f.Restart(t.Context(), wdc); err == nil {
		t.Error("a running member was started again")
	}
	if err := f.WaitInSync(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := wdc.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := wdc.Stop(); err != nil {
		t.Errorf("stop again: %v", err)
	}
	taken := wdc.HTTPS()
	if other, err := net.ListenPacket("udp", taken); err == nil { // otherwise another test has taken the port
		defer other.Close()
		if err := f.Restart(t.Context(), wdc); err != nil || wdc.HTTPS() == taken {
			t.Fatalf("restart while %s is taken: %v, on %s", taken, err, wdc.HTTPS())
		}
	}
	if op := f.Operator(); op.Key == nil {
		t.Error("no operator")
	}
	if err := errors.Join(f.Close(), f.Remove()); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(string(wdc.Dir)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after Remove: %v", err)
	}
}
