package node

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
)

// TestNodeServesAndRecoversWithFullDisk fills a small in-memory disk, first down to the reserve and then completely.
// The node must keep serving, refuse writes with a helpful message, restart, and recover by itself.
func TestNodeServesAndRecoversWithFullDisk(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root, to mount a small disk")
	}
	disk := filepath.Join(t.TempDir(), "disk")
	if err := os.Mkdir(disk, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=16m,mode=0700"); err != nil {
		t.Skipf("needs kernel support: tmpfs mounts (%v)", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(disk, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	dir := join.Dir(filepath.Join(disk, "data"))
	founded, err := join.Create(join.FoundConfig{Dir: dir, Region: "fra", Domain: "localhost"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	s := &single{t: t, dir: dir, operator: founded.Operator}
	open := func() {
		t.Helper()
		cfg := singleConfig(t, dir)
		cfg.DiskReserve = 2 * perigee.MiB
		n, err := New(cfg)
		if err != nil {
			t.Fatalf("a node with this disk does not start: %v", err)
		}
		s.Node = n
		t.Cleanup(n.Close)
	}
	open()
	stop := s.run()
	a, b := s.pack("a", guest("1"), perigee.Policy{}), s.pack("b", guest("2"), perigee.Policy{})
	rev := s.deploy(a)
	answers(t, s, "a", "1")
	member.Wait(t, time.Minute, "it passed its trial", func() bool { _, tried := s.View().Observed.Nodes[s.ID()].Canaries[rev.ID]; return !tried })
	if st := s.monitor.Status(""); st.Disk != "" {
		t.Fatalf("there is room, and the status says %q", st.Disk)
	}

	fill := filepath.Join(disk, "fill")
	fillTo := func(left int64) {
		t.Helper()
		f, err := os.OpenFile(fill, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		free, err := vfs.OS{}.Free(disk)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Write(make([]byte, max(0, free-left))); err != nil && !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
	}
	full := func() bool { return s.View().Observed.Nodes[s.ID()].Full }
	refused := func(what string, words ...string) {
		t.Helper()
		_, revision, pointer := s.sign(b)
		_, err := s.deployer.Deploy(t.Context(), revision, pointer, b.Archive.Open(), func(admin.DeployEvent) {})
		member.WantErr(t, what, err, append(words, "nothing was changed")...)
		if s.View().Desired.Functions["b"] != nil || s.bundleStore.Has(b.Archive.Digest) {
			t.Errorf("%s: something of it is there", what)
		}
	}

	fillTo(4 << 20)
	member.Wait(t, time.Minute, "the status warns, and names what takes the space", func() bool {
		text := fmt.Sprint(s.monitor.Status("").Problems)
		return strings.Contains(text, "little space is left") && strings.Contains(text, "other files") && !full()
	})

	// With only the reserve left, records are accepted but new bundles are not.
	fillTo(1 << 20)
	member.Wait(t, time.Minute, "the row says full", full)
	refused("a deploy", "fra-1", "disk-full")
	member.WantErr(t, "an offer", s.replicator.Room(&perigee.Revision{Size: 100}), "not enough disk space", "disk_reserve", "free some space")
	w := httptest.NewRecorder()
	s.healthHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/readyz", nil))
	if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), "disk full") {
		t.Errorf("/readyz says %d %q", w.Code, w.Body)
	}
	if st := s.monitor.Status(""); !strings.Contains(st.Disk, "full: ") {
		t.Errorf("the status says %q", st.Disk)
	}
	if err := s.addRegion("xxa"); err != nil {
		t.Errorf("a record on a disk that is full but for the reserve: %v", err)
	}
	answers(t, s, "a", "1")

	// With no space left, records are refused. Acknowledged records survive a restart.
	fillTo(0)
	acked := []perigee.Region{"xxa"}
	for err = nil; err == nil && len(acked) < 1000; { // the last page of the log still has room for a few
		code := perigee.Region(fmt.Sprintf("xx%d", len(acked)))
		if err = s.addRegion(code); err == nil {
			acked = append(acked, code)
		}
	}
	if gossip.RuleOf(err) != gossip.RuleStorage || !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "make room") {
		t.Errorf("a record on a full disk: %v", err)
	}
	answers(t, s, "a", "1")
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	// Delete the files that a start recreates. Only the compiled code is needed to serve without free space.
	for _, name := range []string{"usage", "web", "copies", "seeds.rec", "admin.sock"} {
		if err := os.RemoveAll(dir.Path(name)); err != nil {
			t.Fatal(err)
		}
	}
	fillTo(0)
	open()
	if !full() {
		t.Error("after a start its row does not say that it is full")
	}
	for _, code := range acked {
		if _, ok := s.View().Desired.Regions.Lookup(code); !ok {
			t.Errorf("region %s was acknowledged, and is gone after a start", code)
		}
	}
	s.run()
	answers(t, s, "a", "1")

	// Free the space again.
	if err := os.Remove(fill); err != nil {
		t.Fatal(err)
	}
	member.Wait(t, time.Minute, "the row says that there is room", func() bool { return !full() })
	if err := s.addRegion("xxb"); err != nil {
		t.Errorf("a record when there is room again: %v", err)
	}
	s.deploy(b)
	answers(t, s, "b", "2")
}

func (s *single) addRegion(code perigee.Region) error {
	s.t.Helper()
	_, raw, err := record.Sign(s.operator, s.membership.Genesis.Cluster, 1, s.gossip.Now(), nil, &record.Region{Info: perigee.RegionInfo{Code: code}})
	if err != nil {
		s.t.Fatal(err)
	}
	_, err = s.gossip.Submit(s.t.Context(), raw)
	return err
}

// answers checks a function's response.
func answers(t *testing.T, s *single, function, want string) {
	t.Helper()
	var got []byte
	var code int
	var last error
	defer func() {
		if t.Failed() {
			t.Logf("%s: last error %v, %d %q", function, last, code, got)
		}
	}()
	member.Wait(t, time.Minute, function+" answers", func() bool {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+function+"/", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := s.Client().Invoke(t.Context(), function, r)
		if last = err; err != nil {
			return false
		}
		defer resp.Body.Close()
		code = resp.StatusCode
		got, err = io.ReadAll(resp.Body)
		return err == nil && code == http.StatusOK
	})
	if !bytes.Equal(got, []byte(want)) {
		t.Errorf("%s answers %d %q, want %q", function, code, got, want)
	}
}
