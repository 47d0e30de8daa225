package osfile

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// Several goroutines replace a file while others read it.
func TestReadersNeverSeePartialWrite(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "file")
	if err := os.WriteFile(name, []byte{0}, 0o644); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	for i, write := range []func(string, []byte) error{WriteAtomic, WriteSync, WriteAtomic, WriteSync} {
		content := bytes.Repeat([]byte{byte(i)}, 10_000*(i+1))
		wg.Go(func() {
			for range 10 {
				if err := write(name, content); err != nil {
					t.Error(err)
				}
				b, err := os.ReadFile(name)
				if err != nil || len(b) != 10_000*(int(b[0])+1) || bytes.Count(b, b[:1]) != len(b) {
					t.Errorf("%d bytes, %v: not what one of them wrote", len(b), err)
				}
			}
		})
	}
	wg.Wait()
	if info, err := os.Stat(name); err != nil || info.Mode() != 0o600 {
		t.Errorf("%v, %v; want mode 0600", info.Mode(), err)
	}
	alone(t, dir)
}

func TestFailedWriteLeavesFileUnchanged(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "file")
	if err := CreateSync(name, []byte("old")); err != nil {
		t.Fatal(err)
	}
	broken := errors.New("broken")
	err := WriteAtomicFunc(name, func(f *os.File) error {
		_, err := f.WriteString("half")
		return errors.Join(err, broken)
	})
	if !errors.Is(err, broken) {
		t.Errorf("a write that breaks: %v", err)
	}
	if err := CreateSync(name, []byte("new")); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a file that is there: %v", err)
	}
	if err := WriteAtomic(filepath.Join(name, "below"), nil); err == nil {
		t.Error("a file in a file was written")
	}
	if b, err := os.ReadFile(name); string(b) != "old" {
		t.Errorf("the file has %q, %v", b, err)
	}
	alone(t, dir)
}

// TestRenameNeverOverwritesOnFileSystemWithoutHardLinks covers file systems that do not support hard links.
func TestRenameNeverOverwritesOnFileSystemWithoutHardLinks(t *testing.T) {
	dir := t.TempDir()
	noLinks := func(_, _ string) error { return errors.ErrUnsupported }
	name := filepath.Join(dir, "file")
	for i, want := range []error{nil, fs.ErrExist} {
		temp := filepath.Join(dir, "temp")
		if err := os.WriteFile(temp, []byte{byte(i)}, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := renameNoReplace(noLinks, temp, name); !errors.Is(err, want) {
			t.Errorf("number %d: %v, want %v", i, err, want)
		}
	}
	if b, err := os.ReadFile(name); !bytes.Equal(b, []byte{0}) {
		t.Errorf("the file has %v, %v; want the first one's content", b, err)
	}
}

func alone(t *testing.T, dir string) {
	t.Helper()
	if files, err := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("%v, %v; want the file alone", files, err)
	}
}
