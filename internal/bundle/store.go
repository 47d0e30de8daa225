package bundle

import (
	"bufio"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/singleflight"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// ErrNotFound is returned for a blob that the store does not have.
var ErrNotFound = errors.New("the bundle is not in the bundle store")

// ErrCorrupt means that a blob no longer matches its digest. It has been removed from the store and must be fetched
// again.
var ErrCorrupt = errors.New("the bundle was corrupted on disk and removed from the bundle store")

// Store keeps archives in a directory, each under its digest. The layout is in the package comment.
type Store struct {
	// Layers stores the layers of container images, and has no Layers itself. They are kept apart so that no revision can
	// reach one by naming it as its bundle or its engine.
	Layers *Store

	minSize, maxSize int64 // the limits of one blob
	dir              string
	fs               vfs.FS
	mu               sync.Mutex    // held while a blob is added or quarantined, so that a fresh copy is never quarantined
	tempFileCounter  atomic.Uint64 // counter for unique temporary file names
	treeCache        merkleTreeCache

	downloads map[perigee.Digest]*Partial // guarded by mu

	layerFacts sync.Map // perigee.Digest -> layerFacts
	layerReads singleflight.Group
}

const (
	tmpDir              = "tmp"
	partialDir          = "partial"
	layersDir           = "layers"
	corruptDir          = "corrupt"
	maxQuarantinedBlobs = 8 // corrupt blobs kept for inspection
)

// OpenStore opens or creates the store in dir and removes temporary files left by a crash.
func OpenStore(fsys vfs.FS, dir string) (*Store, error) {
	s, err := openStore(fsys, dir, minArchiveBytes, maxArchiveBytes)
	if err != nil {
		return nil, err
	}
	s.Layers, err = openStore(fsys, s.path(layersDir), 1, int64(MaxLayerBytes))
	if err != nil {
		return nil, err
	}
	return s, nil
}

func openStore(fsys vfs.FS, dir string, minSize, maxSize int64) (*Store, error) {
	s := &Store{dir: dir, fs: fsys, minSize: minSize, maxSize: maxSize, downloads: map[perigee.Digest]*Partial{}}
	for _, sub := range []string{tmpDir, partialDir, corruptDir} {
		if err := fsys.MkdirAll(s.path(sub)); err != nil {
			return nil, fmt.Errorf("open bundle store %s: %w", dir, err)
		}
	}
	left, err := fsys.ReadDir(s.path(tmpDir))
	if err != nil {
		return nil, fmt.Errorf("open bundle store %s: %w", dir, err)
	}
	for _, e := range left {
		if !strings.HasPrefix(e.Name(), uploadPrefix) {
			_ = fsys.Remove(s.path(tmpDir, e.Name())) // a failed removal is retried at the next start
		}
	}
	return s, nil
}

// Put durably stores the blob read from r, after verifying its digest and size. If the blob is already stored, r is not
// read. Cancellation is checked between reads. On error the store is unchanged.
func (s *Store) Put(ctx context.Context, d perigee.Digest, size int64, r io.Reader) error {
	if err := s.put(ctx, d, size, r); err != nil {
		return fmt.Errorf("store bundle %s: %w", d, err)
	}
	return nil
}

func (s *Store) put(ctx context.Context, d perigee.Digest, size int64, r io.Reader) error {
	if err := s.checkSize(size); err != nil {
		return err
	}
	if s.Has(d) {
		// A concurrent Put may have renamed the blob but not yet synced the directory.
		return s.syncDir()
	}
	temp := s.path(tmpDir, fmt.Sprintf("%s-%d", blobFileName(d), s.tempFileCounter.Add(1)))
	f, err := s.fs.Create(temp)
	if err != nil {
		return err
	}
	err = copyVerified(ctx, f, d, size, r)
	if err == nil {
		err = f.Sync()
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		s.mu.Lock()
		err = s.fs.Rename(temp, s.blobPath(d))
		s.mu.Unlock()
	}
	if err != nil {
		return errors.Join(err, s.fs.Remove(temp))
	}
	return s.syncDir()
}

func (s *Store) checkSize(size int64) error {
	if size < s.minSize || size > s.maxSize {
		return fmt.Errorf("invalid bundle size of %d bytes: expected %d to %d", size, s.minSize, s.maxSize)
	}
	return nil
}

// Open returns a verifying reader for a blob, and its size. If the blob is corrupt, it is quarantined and the last read
// returns ErrCorrupt instead of the final bytes, so no caller receives a complete corrupt copy. The reader remains
// valid after Delete.
func (s *Store) Open(d perigee.Digest) (io.ReadCloser, int64, error) {
	f, size, err := s.open(d)
	if err != nil {
		return nil, 0, err
	}
	b := &blobReader{
		r:          f,
		h:          digest.New(),
		remaining:  size,
		wantDigest: d,
		onCorrupt:  func() error { return s.quarantine(d, f) },
	}
	return struct {
		io.Reader
		io.Closer
	}{b, f}, size, nil
}

// Load opens a blob as a Bundle. The module is read into memory. The files stay on disk, are verified on every read and
// remain readable after Delete. A deleted blob's disk space is freed when its last Bundle is garbage-collected.
func (s *Store) Load(d perigee.Digest) (*Bundle, error) {
	f, size, err := s.open(d)
	if err != nil {
		return nil, err
	}
	b, err := s.load(d, f, size)
	if err != nil {
		f.Close()
		return nil, err
	}
	return b, nil
}

func (s *Store) load(d perigee.Digest, f vfs.File, size int64) (*Bundle, error) {
	corrupt := func() error { return s.quarantine(d, f) }
	h, blocks := digest.New(), new(blockChecksums)
	r := io.TeeReader(bufio.NewReaderSize(f, int(min(size, 128<<10))), io.MultiWriter(h, blocks))
	scan := newScanner(r, Limits{})
	scanErr := scan.scan()
	// Hash the rest too: only the full digest distinguishes disk corruption from a malformed archive.
	switch _, err := io.Copy(io.Discard, r); {
	case isMediaError(err) || isMediaError(scanErr):
		return nil, corrupt()
	case err != nil:
		return nil, fmt.Errorf("load bundle %s: %w", d, err)
	case digest.FromHash(h) != d:
		return nil, corrupt()
	case scanErr != nil:
		return nil, fmt.Errorf("load bundle %s: %w", d, scanErr)
	}
	blocks.finishBlock()
	content := &checksumReader{r: f, size: size, blockSums: blocks.sums, onCorrupt: corrupt}
	wasm := make([]byte, scan.wasmSize)
	if _, err := content.ReadAt(wasm, tarBlockSize); err != nil {
		return nil, fmt.Errorf("load bundle %s: %w", d, err)
	}

	files := &repairedReader{store: s, digest: d}
	files.current.Store(content)
	return scan.toBundle(d, wasm, files), nil
}

// Has reports whether the store has a blob, without reading it.
func (s *Store) Has(d perigee.Digest) bool {
	info, err := s.fs.Stat(s.blobPath(d))
	return err == nil && info.Mode().IsRegular()
}

// Delete removes a blob. It succeeds if the blob does not exist.
func (s *Store) Delete(d perigee.Digest) error {
	s.layerFacts.Delete(d)
	if err := s.fs.Remove(s.blobPath(d)); err != nil && !vfs.NotExist(err) {
		return fmt.Errorf("delete bundle %s: %w", d, err)
	}
	if err := s.syncDir(); err != nil {
		return fmt.Errorf("delete bundle %s: %w", d, err)
	}
	return nil
}

// List returns the digests of all blobs, sorted.
func (s *Store) List() ([]perigee.Digest, error) {
	entries, err := s.fs.ReadDir(s.dir)
	if err != nil {
		return nil, fmt.Errorf("list bundles: %w", err)
	}
	var list []perigee.Digest
	for _, e := range entries {
		d, err := perigee.ParseDigest("b3:" + e.Name())
		if err == nil && e.Name() == blobFileName(d) && e.Type().IsRegular() { // skip subdirectories and unrelated files
			list = append(list, d)
		}
	}
	return list, nil
}

func (s *Store) open(d perigee.Digest) (vfs.File, int64, error) {
	f, err := s.fs.Open(s.blobPath(d))
	if vfs.NotExist(err) {
		return nil, 0, fmt.Errorf("open bundle %s: %w", d, ErrNotFound)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("open bundle %s: %w", d, err)
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return nil, 0, fmt.Errorf("open bundle %s: %w", d, err)
	}
	return f, info.Size(), nil
}

// quarantine removes the blob open as f from the store and returns ErrCorrupt. Up to maxQuarantinedBlobs blobs are kept
// for inspection. If d has since been replaced by another file, that file is left alone.
func (s *Store) quarantine(d perigee.Digest, f vfs.File) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := fmt.Errorf("bundle %s: %w", d, ErrCorrupt)
	bad, statErr := f.Stat()
	now, nowErr := s.fs.Stat(s.blobPath(d))
	if statErr != nil || nowErr != nil || !vfs.SameFile(bad, now) {
		return err // the corrupt file was already removed or replaced
	}
	move := func() error { return s.fs.Remove(s.blobPath(d)) }
	if kept, readErr := s.fs.ReadDir(s.path(corruptDir)); readErr == nil && len(kept) < maxQuarantinedBlobs {
		move = func() error { return s.fs.Rename(s.blobPath(d), s.path(corruptDir, blobFileName(d))) }
	}
	return errors.Join(err, move(), s.syncDir())
}

// syncDir fsyncs the store directory so that renames and deletions survive a crash.
func (s *Store) syncDir() error { return s.fs.SyncDir(s.dir) }

func (s *Store) path(elem ...string) string {
	return filepath.Join(append([]string{s.dir}, elem...)...)
}
func (s *Store) blobPath(d perigee.Digest) string { return s.path(blobFileName(d)) }

func blobFileName(d perigee.Digest) string { return hex.EncodeToString(d[:]) }
