package sandbox

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	testEngineMemoryBytes = 8 << 20
	testEngineDataBytes   = 2 << 20
)

// sharingTest has an Engine whose modules all run one language engine, which has 2 MiB of data at 1 MiB.
type sharingTest struct {
	*testing.T
	engine *Engine
	module *wasmbin.Rewritten
}

func newSharingTest(t *testing.T) *sharingTest {
	var m wasmtest.Module
	m.Memory(testEngineMemoryBytes/pageBytes, 0)
	m.Data(1<<20, strings.Repeat("e", testEngineDataBytes))
	m.Func(":", 0)
	w, err := wasmbin.Rewrite(m.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	e, err := New(t.Context(), Config{Memory: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	s := &sharingTest{t, e, w}
	t.Cleanup(func() {
		if s.charged() != 0 || e.freeMappings.Load() != e.maxMappings || len(e.code.entries)+len(e.baseImages.entries) != 0 {
			t.Errorf("left behind: %d bytes, %d mappings, %v, %v", s.charged(), e.maxMappings-e.freeMappings.Load(), e.code.entries, e.baseImages.entries)
		}
		_ = e.Close(context.Background())
	})
	if e.dirtyPages == nil {
		t.Skip("needs kernel support: dirty page tracking")
	}
	return s
}

func (s *sharingTest) charged() int64 {
	return s.engine.memoryBudget.totalBytes - s.engine.memoryBudget.freeBytes()
}

// load prepares a program that writes a secret into the engine's data and to the end of its memory.
func (s *sharingTest) load(secret string) (m *Module, want []byte) {
	m, err := s.engine.Load(s.Context(), s.module, Options{LanguageEngine: "test"})
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(m.Close)
	if err := m.Prepare(s.Context(), func(_ context.Context, i *Instance) error {
		b, _ := i.Memory().Read(0, testEngineMemoryBytes)
		copy(b[2<<20:], secret)
		copy(b[len(b)-pageBytes:], secret)
		want = bytes.Clone(b)
		return nil
	}); err != nil {
		s.Fatal(err)
	}
	return m, want
}

// start returns a running instance and its memory, which must equal want.
func (s *sharingTest) start(m *Module, want []byte) (*Instance, []byte) {
	s.Helper()
	i, err := m.Get()
	if err == nil {
		err = i.Start(i.Begin(s.Context(), 0))
	}
	if err != nil {
		s.Fatal(err)
	}
	b, _ := i.Memory().Read(0, testEngineMemoryBytes)
	if !bytes.Equal(b, want) {
		s.Fatalf("the memory differs from the image after %d resets", i.resets)
	}
	return i, b
}

// scribble runs requests that write to every part of an image. They include both kinds of reset.
func (s *sharingTest) scribble(m *Module, want []byte) {
	s.Helper()
	for turn := range 4 {
		i, b := s.start(m, want)
		for at := 0; at < len(b); at += pageBytes {
			b[at] = 0xaa
		}
		if turn == 1 {
			i.resets = resetsPerRelease - 1
		}
		i.End(true)
	}
}

func TestModulesOfOneLanguageEngineShareOnlyItsUnchangedPages(t *testing.T) {
	s := newSharingTest(t)
	programs := map[*Module][]byte{}
	for _, secret := range []string{"one", "two", "two"} {
		m, want := s.load(secret)
		programs[m] = want
	}
	if got, most := s.charged(), int64(testEngineDataBytes+3*2*pageBytes); got > most || got < testEngineDataBytes+3*pageBytes {
		t.Errorf("three programs are charged %d bytes, want the engine's data once and each program's changes, at most %d", got, most)
	}
	charged, allocated := s.charged(), map[*memoryImage]int64{}
	for m, want := range programs {
		s.scribble(m, want)
	}
	total := int64(0)
	for m := range programs {
		for _, img := range []*memoryImage{m.image, m.base} {
			var file unix.Stat_t
			if err := unix.Fstat(img.fd, &file); err != nil {
				t.Fatal(err)
			}
			total, allocated[img] = total+file.Blocks*512-allocated[img], file.Blocks*512
		}
	}
	if total > charged {
		t.Errorf("after use, the images take %d bytes, but %d are charged", total, charged)
	}
}

func TestModuleWakesWithoutItsSkeletonWhileAnotherHasTheCodeMapped(t *testing.T) {
	s := newSharingTest(t)
	a, want := s.load("a")
	b, _ := s.load("b")
	a.Sleep()
	if err := a.Wake(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	b.Close()
	s.scribble(a, want)
	a.Sleep()
	if err := a.Wake(t.Context(), nil); !errors.Is(err, ErrNotMapped) {
		t.Errorf("waking the last module without its skeleton: %v", err)
	}
}

func TestIdleInstanceIsChargedOnlyForItsPrivatePages(t *testing.T) {
	s := newSharingTest(t)
	m, _ := s.load("a")
	images := s.charged()
	for range 2 {
		i, err := m.Get()
		if err != nil || i.Start(i.Begin(t.Context(), 0)) != nil {
			t.Fatal(err)
		}
		if got := s.charged() - images; got != testEngineMemoryBytes {
			t.Errorf("a running instance is charged %d bytes, want its whole memory", got)
		}
		i.Memory().Write(4<<20, bytes.Repeat([]byte{1}, 1<<20))
		i.End(true)
		if got := s.charged() - images; got != 1<<20+idleInstanceOverheadBytes {
			t.Errorf("an idle instance that wrote 1 MiB is charged %d bytes", got)
		}
	}
}

func TestLastInstanceOfProgramOutlivesTheOthers(t *testing.T) {
	s := newSharingTest(t)
	m, want := s.load("a")
	first, _ := s.start(m, want)
	last, _ := s.start(m, want)
	first.End(true)
	last.End(true)
	for _, step := range []struct {
		idle time.Duration
		left int
	}{{0, 2}, {idleTimeout, 1}, {lastInstanceIdleTimeout, 0}} {
		m.pool.timer.Stop()
		first.idleSince, last.idleSince = time.Now().Add(-step.idle), time.Now().Add(-step.idle)
		if m.pool.evictExpired(); len(m.pool.instances) != step.left {
			t.Fatalf("%d instances are left after %v, want %d", len(m.pool.instances), step.idle, step.left)
		}
	}
}

func TestInstancesCopyTheirImageWhenMappingsRunOut(t *testing.T) {
	s := newSharingTest(t)
	a, wantA := s.load("a")
	b, wantB := s.load("b")
	s.engine.maxMappings = a.image.mappings()
	s.engine.freeMappings.Store(s.engine.maxMappings)
	s.scribble(a, wantA)
	running, _ := s.start(b, wantB)
	if running.hasCopyOfImage || len(a.pool.instances) != 0 {
		t.Error("an idle instance did not give up its mappings")
	}
	s.scribble(a, wantA)
	copied, _ := s.start(a, wantA)
	if !copied.hasCopyOfImage || !copied.Used() {
		t.Error("want a reused instance with a copy of its image")
	}
	running.End(false)
	copied.End(true)
	if len(a.pool.instances) != 0 {
		t.Error("the copy was kept although mappings are available again")
	}
}

func TestLastSharedInstanceStaysForItsConnections(t *testing.T) {
	s := newSharingTest(t)
	m, err := s.engine.Load(t.Context(), s.module, Options{Isolation: Shared})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	i, err := m.Get()
	if err != nil {
		t.Fatal(err)
	}
	m.pool.put(i)
	m.pool.timer.Stop()
	i.idleSince = time.Now().Add(-lastInstanceIdleTimeout + time.Minute)
	if m.pool.evictExpired(); len(m.pool.instances) != 1 {
		t.Error("the instance was discarded early")
	}
}
