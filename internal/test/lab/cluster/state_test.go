//go:build linux

package cluster_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/kv"
)

// cart sends a request for a key of the function shop through a node, and returns the response.
func (s *story) cart(via *cluster.Member, method, key string, value []byte, cacheControl ...string) ([]byte, error) {
	r, err := http.NewRequest(method, "http://bucket/"+key, bytes.NewReader(value))
	if err != nil {
		return nil, err
	}
	r.Header["Cache-Control"] = cacheControl
	resp, err := via.Client.Bucket(s.Context(), "shop", "cart", r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

func (s *story) put(via *cluster.Member, key string, value []byte) {
	s.Helper()
	_, err := s.cart(via, "PUT", key, value)
	s.must(err)
}

// keeps waits until a node has the bucket in the given role, with the given number of keys.
func (s *story) keeps(m *cluster.Member, role string, keys int) (kept perigee.KeptStore) {
	s.Helper()
	s.until(time.Minute, fmt.Sprintf("%s has %d keys as %q", m.ID, keys, role), func() error {
		all, err := m.Client.State(s.Context(), "shop")
		for _, kept = range all.Buckets {
			if kept.Node == m.ID && kept.Role == role && kept.Keys == keys {
				return nil
			}
		}
		return fmt.Errorf("%+v, %v", all.Buckets, err)
	})
	return kept
}

// TestStateNeverReachesNodeOutsideResidency searches a node in Washington for the values of an EU-only function, after
// they were written, replicated, moved, promoted and requested through that node. Its traffic is encrypted, so it must
// have received fewer bytes than one value, and have no piece of a value in memory, even after it has relayed one.
func TestStateNeverReachesNodeOutsideResidency(t *testing.T) {
	s := begin(t, "fra", "ams", "wdc")
	fra, ams, wdc := s.member("fra"), s.member("ams"), s.member("wdc")
	s.deploy(fra, "shop", "hi", "placement.residency = ['europe']\n[state.cart]")
	s.settle(time.Minute, s.Members()...)
	s.must(fra.Client.MoveState(t.Context(), "shop", fra.ID))
	const values, piece = 4, 64
	mark, value := []byte(rand.Text()[:16]), make([]byte, 4<<20)
	for part := range slices.Chunk(value, piece) {
		rand.Read(part[copy(part, mark):])
	}
	before := wdc.Traffic().ReceivedBytes
	for i := range values {
		s.put([]*cluster.Member{fra, ams}[i%2], fmt.Sprint(i), value)
	}
	s.must(fra.Client.MoveState(t.Context(), "shop", ams.ID))
	s.keeps(fra, kv.KeptCopy, values)

	s.lab.Partition(machines(s.members("fra")), machines(s.members("ams", "wdc"))) // otherwise Washington would relay
	s.put(ams, "there", value)
	if _, err := fra.Client.FailOverState(t.Context(), "shop", "", true); err != nil {
		t.Fatal(err)
	}
	s.put(fra, "here", value)
	s.lab.Heal()
	s.settle(time.Minute, s.Members()...)
	aside := s.keeps(ams, kv.KeptAside, values+1)
	s.keeps(ams, kv.KeptCopy, values+1)

	refused := func(_ any, err error) {
		t.Helper()
		if err == nil || (!strings.Contains(err.Error(), "may not handle") && !strings.Contains(err.Error(), "may not store") && !strings.Contains(err.Error(), "send the request through fra-1")) {
			t.Errorf("for Washington: %v", err)
		}
	}
	refused(s.cart(wdc, "GET", "0", nil))
	refused(s.cart(wdc, "GET", "0", nil, "max-stale"))
	refused(wdc.Exec(t.Context(), "state", "put", "shop", "cart", "0", string(mark)))
	refused(wdc.Client.ExportBucket(t.Context(), aside))
	refused(nil, fra.Client.MoveState(t.Context(), "shop", wdc.ID))
	_, err := wdc.Exec(t.Context(), "backup", "--node", string(wdc.ID), "cluster.backup")
	s.must(err)
	_, err = fra.Exec(t.Context(), "rm", "shop")
	s.must(err)
	s.settle(time.Minute, s.Members()...)
	refused(wdc.Client.ExportBucket(t.Context(), aside))

	received, size := int(wdc.Traffic().ReceivedBytes-before), len(value)
	s.deploy(fra, "shop", "hi", "placement.residency = ['europe']\n[state.cart]")
	s.settle(time.Minute, s.Members()...)
	s.until(time.Minute, "the state is back in Frankfurt", func() error { return fra.Client.MoveState(t.Context(), "shop", fra.ID) })
	s.lab.Partition(machines(s.members("fra")), machines(s.members("ams")))
	s.until(time.Minute, "Washington relays a value", func() error {
		_, err := s.cart(ams, "PUT", "relayed", value)
		if n := int(wdc.Traffic().ReceivedBytes-before) - received; err == nil && n < size {
			err = fmt.Errorf("it has received only %d bytes", n)
		}
		return err
	})

	if s.onDisk(ams, mark) == 0 || s.inMemory(ams, mark) == 0 {
		t.Error("the search finds nothing where the values are")
	}
	leaked := piece*(s.onDisk(wdc, mark)+s.inMemory(wdc, mark)) + received/size*size
	if leaked > 0 {
		t.Errorf("Washington got %d bytes of values, and %d in all", leaked, received)
	}
	fmt.Printf("FIGURE state_leaked %d\nFIGURE state_leaked_trials %d\nFIGURE state_outside_received_bytes %d\n", leaked, (values+2)*size, received)
}

// onDisk counts the occurrences of a marker in a node's files, including its log.
func (s *story) onDisk(m *cluster.Member, mark []byte) (n int) {
	count := func(path string, _ fs.DirEntry, _ error) error {
		b, _ := os.ReadFile(path) // directories and sockets have no contents
		n += bytes.Count(b, mark)
		return nil
	}
	s.must(errors.Join(filepath.WalkDir(m.Dir, count), filepath.WalkDir(m.LogPath(), count)))
	return n
}

// inMemory counts the occurrences of a marker in the writable memory of a node's process.
func (s *story) inMemory(m *cluster.Member, mark []byte) (n int) {
	regions, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", m.PID()))
	s.must(err)
	memory, err := os.Open(fmt.Sprintf("/proc/%d/mem", m.PID()))
	s.must(err)
	defer memory.Close()
	buf := make([]byte, 16<<20)
	for line := range strings.Lines(string(regions)) {
		var at, end int64
		if _, err := fmt.Sscanf(line, "%x-%x rw", &at, &end); err != nil {
			continue
		}
		for ; at < end; at += int64(len(buf)) {
			got, _ := memory.ReadAt(buf[:min(int64(len(buf)), end-at)], at) // the mapping may be gone by now
			n += bytes.Count(buf[:got], mark)
		}
	}
	return n
}

// The primary's disk fills up suddenly, before the node can notice. Writes must fail without delay, reads must
// continue, and writes must recover once there is space.
func TestFullDiskRefusesStateWrites(t *testing.T) {
	s := begin(t, "fra")
	mad, err := s.Join(t.Context(), "mad-1", "mad", lab.NodeConfig{Disk: 128 * perigee.MiB})
	s.must(err)
	s.settle(time.Minute, s.Members()...)
	s.deploy(mad, "shop", "hi", "placement.pin = ['mad']\n[state.cart]")
	value := bytes.Repeat([]byte("x"), 100_000) // too large to stay cached in memory
	s.put(mad, "before", value)
	reads := func(keys ...string) {
		t.Helper()
		for _, key := range keys {
			if got, err := s.cart(mad, "GET", key, nil); !bytes.Equal(got, value) {
				t.Errorf("%s has %d bytes: %v", key, len(got), err)
			}
		}
	}
	_, err = mad.Run(t.Context(), "sh", "-c", "dd if=/dev/zero of=data/fill bs=64k; true")
	s.must(err)
	for range 3 {
		// SQLite reports the full disk until the node's own check has noticed it.
		if _, err := s.cart(mad, "PUT", "full", value); err == nil || (!strings.Contains(err.Error(), "takes no writes") && !strings.Contains(err.Error(), "the disk is full")) {
			t.Errorf("on a full disk: %v", err)
		} else {
			t.Log(err)
		}
	}
	reads("before")
	_, err = mad.Run(t.Context(), "rm", "data/fill")
	s.must(err)
	s.until(time.Minute, "a write", func() error {
		_, err := s.cart(mad, "PUT", "after", value)
		return err
	})
	reads("before", "after")
	mad.Kill()
	s.must(mad.Restart(t.Context()))
	reads("before", "after")
}

// TestStateMovesToNewRegionWhileWritesContinue moves a gigabyte to a node in another region that has no copy yet.
func TestStateMovesToNewRegionWhileWritesContinue(t *testing.T) {
	need.Benchmark(t)
	s := begin(t, "fra")
	fra, value := s.member("fra"), make([]byte, 1_000_000)
	s.deploy(fra, "shop", "hi", "[state.cart]")
	for i := range 1000 {
		rand.Read(value)
		s.put(fra, fmt.Sprint(i), value)
	}
	began := time.Now() // copying starts once the node has joined
	mad, err := s.Join(t.Context(), "mad-1", "mad", lab.NodeConfig{})
	s.must(err)
	s.settle(time.Minute, s.Members()...)
	done, slowest := make(chan error, 1), time.Duration(0)
	go func() { done <- fra.Client.MoveState(t.Context(), "shop", mad.ID) }()
	writes := 0
	for ; len(done) == 0; writes++ {
		at := time.Now()
		s.put(fra, fmt.Sprint("more", writes), []byte("x"))
		slowest = max(slowest, time.Since(at))
		time.Sleep(10 * time.Millisecond) // leave CPU time for the move
	}
	s.must(<-done)
	fmt.Printf("FIGURE state_move_s %.1f\nFIGURE state_move_slowest_write_s %.2f\nFIGURE state_move_writes %d\n", time.Since(began).Seconds(), slowest.Seconds(), writes)
	s.keeps(mad, kv.KeptPrimary, 1000+writes)
}
