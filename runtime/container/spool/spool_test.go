package spool

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/internal/test/mutant"
)

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}

// newPool returns a pool with room for so many blocks of each of two owners.
func newPool(t *testing.T, dir string, blocks int64) *Pool {
	p := &Pool{Disk: func() (string, int64) { return dir, 8 * blocks * blockSize }, Full: func() {}}
	t.Cleanup(func() {
		if p.total != 0 || len(p.byOwner) > 0 {
			t.Errorf("%d bytes are still reserved: %v", p.total, p.byOwner)
		}
	})
	return p
}

func content(size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

func expectContent(t *testing.T, r io.Reader, want []byte, wantErr error) {
	t.Helper()
	if got, err := io.ReadAll(r); !bytes.Equal(got, want) || !errors.Is(err, wantErr) {
		t.Errorf("read %d bytes (equal: %v) and %v, want %d and %v", len(got), bytes.Equal(got, want), err, len(want), wantErr)
	}
}

func TestUploadArrivesWholeWithOrWithoutRoom(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		dir  string
		size int
		fits bool
	}{{dir, 0, true}, {dir, blockSize, true}, {dir, 20*blockSize + 1, true}, {dir, 22 * blockSize, false}, {filepath.Join(dir, "missing"), 2 * blockSize, false}} {
		data := content(c.size)
		body, size, err := newPool(t, c.dir, 20).Receive("f", iotest.HalfReader(bytes.NewReader(data)))
		if err != nil || (c.fits && size != int64(c.size)) || (!c.fits && size != -1) {
			t.Fatalf("%+v: size %d, %v", c, size, err)
		}
		expectContent(t, body, data, nil)
		body.Close()
	}
}

func TestBrokenUploadIsAnError(t *testing.T) {
	src := io.MultiReader(bytes.NewReader(content(3*blockSize)), iotest.ErrReader(io.ErrUnexpectedEOF))
	if _, _, err := newPool(t, t.TempDir(), 20).Receive("f", src); err != io.ErrUnexpectedEOF {
		t.Errorf("got %v", err)
	}
}

func TestOwnerGetsHalfOfTheBudget(t *testing.T) {
	p := newPool(t, t.TempDir(), 2)
	for i, owner := range []string{"a", "a", "b", "c"} {
		body, size, _ := p.Receive(owner, bytes.NewReader(content(2*blockSize)))
		defer body.Close()
		if fits := size > 0; fits != (i%2 == 0) {
			t.Errorf("body %d, of %s: size %d", i, owner, size)
		}
	}
}

func TestDiskHasNeitherANameNorPlaintext(t *testing.T) {
	dir, secret := t.TempDir(), []byte("a patient's file")
	body, _, _ := newPool(t, dir, 2).Receive("f", bytes.NewReader(bytes.Repeat(secret, 2*blockSize/len(secret))))
	defer body.Close()
	stored, _ := io.ReadAll(body.(*queue).file.file)
	if len(stored) != 2*blockSize || bytes.Contains(stored, secret) || bytes.Equal(stored[:blockSize], stored[blockSize:]) {
		t.Errorf("the file's %d bytes reveal the body", len(stored))
	}
	if names, _ := os.ReadDir(dir); len(names) > 0 {
		t.Errorf("the directory has %v", names)
	}
}

func TestFailedWriteLeavesTheBlockIntact(t *testing.T) {
	f, data := blockFile{pool: newPool(t, t.TempDir(), 2)}, content(blockSize)
	defer f.discard()
	f.push(content(blockSize))
	f.file.Close()
	if f.push(data) || !bytes.Equal(data, content(blockSize)) {
		t.Error("the block was lost")
	}
}

func TestResponseIsReadAheadAsFarAsThereIsRoom(t *testing.T) {
	for room, unread := range map[int64]int{0: 29, 4: 25, 40: 0} {
		synctest.Test(t, func(t *testing.T) {
			data := content(30*blockSize + 10)
			src := bytes.NewReader(data)
			r := newPool(t, t.TempDir(), room).ReadAhead("f", io.MultiReader(src, iotest.ErrReader(io.ErrUnexpectedEOF)))
			defer r.Close()
			expectContent(t, io.LimitReader(r, 10), data[:10], nil)
			time.Sleep(time.Second)
			synctest.Wait()
			if src.Len() != unread*blockSize {
				t.Errorf("with room for %d blocks, %d bytes are unread", room, src.Len())
			}
			expectContent(t, r, data[10:], io.ErrUnexpectedEOF)
		})
	}
}

func TestReadAheadHoldsNothingBackAndEndsWithItsReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		src, server := io.Pipe()
		defer src.Close()
		r := newPool(t, t.TempDir(), 1).ReadAhead("f", src)
		defer r.Close()
		time.Sleep(time.Second)
		began := time.Now()
		go server.Write([]byte("a"))
		expectContent(t, io.LimitReader(r, 1), []byte("a"), nil)
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the byte took %v", waited)
		}
		go server.Write(content(5 * blockSize))
		synctest.Wait() // the goroutine now waits for room, and the test fails unless Close ends it
	})
}
