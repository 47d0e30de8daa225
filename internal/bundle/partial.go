package bundle

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// Partial is a partially downloaded blob. Every slice is verified on arrival, so slices can come from any peer and be
// served to others before the download completes. The file stores them in arrival order with their proofs. It has no
// separate index, which could refer to data lost in a power failure. A Partial is safe for concurrent use.
type Partial struct {
	store      *Store
	blobDigest perigee.Digest
	size       int64
	filePath   string
	readFile   vfs.File

	mu            sync.Mutex     // guards the fields below
	writeFile     vfs.File       // nil once closed
	endOffset     int64          // offset after the last valid entry
	extentBySlice map[int]extent // location of each slice in the file
	arrivalOrder  []int          // slice indices in arrival order
	changed       chan struct{}  // closed when a slice arrives or the download stops
	err           error          // why the download stopped; io.EOF if it completed
}

// extent is a byte range in the partial file.
type extent struct {
	offset int64
	length int
}

// entryHeaderSize is the size of the header before each slice: its index and length, little-endian.
const entryHeaderSize = 8

var errDownloadStopped = errors.New("download was stopped")

// Partial starts or resumes a blob's download, reusing valid slices from an earlier attempt. Only one Partial per
// digest can be open. The caller must Close or Commit it.
func (s *Store) Partial(d perigee.Digest, size int64) (*Partial, error) {
	p, err := s.openPartial(d, size)
	if err != nil {
		return nil, fmt.Errorf("store slices of bundle %s: %w", d, err)
	}
	return p, nil
}

func (s *Store) openPartial(d perigee.Digest, size int64) (*Partial, error) {
	if err := s.checkSize(size); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.downloads[d] != nil {
		return nil, errors.New("download already in progress")
	}
	p := &Partial{
		store:         s,
		blobDigest:    d,
		size:          size,
		filePath:      s.path(partialDir, blobFileName(d)),
		extentBySlice: map[int]extent{},
		changed:       make(chan struct{}),
	}
	if err := p.open(); err != nil {
		return nil, err
	}
	s.downloads[d] = p
	return p, nil
}

// open opens or creates the partial file.
func (p *Partial) open() (err error) {
	p.writeFile, err = p.store.fs.Append(p.filePath)
	if vfs.NotExist(err) {
		p.writeFile, err = p.store.fs.Create(p.filePath)
	}
	if err != nil {
		return err
	}
	if p.readFile, err = p.store.fs.Open(p.filePath); err == nil {
		p.indexExistingSlices()
		err = p.writeFile.Truncate(p.endOffset)
	}
	if err != nil {
		p.writeFile.Close()
		if p.readFile != nil {
			p.readFile.Close()
		}
	}
	return err
}

// indexExistingSlices indexes the slices in the file, stopping at the first truncated or invalid one. The file is never
// synced, so every proof is verified again.
func (p *Partial) indexExistingSlices() {
	for len(p.arrivalOrder) < p.SliceCount() {
		var head [entryHeaderSize]byte
		if _, err := p.readFile.ReadAt(head[:], p.endOffset); err != nil {
			return
		}
		i, length := int(binary.LittleEndian.Uint32(head[:])), int(binary.LittleEndian.Uint32(head[4:]))
		if length > digest.MaxSliceWithProof {
			return
		}
		w := extent{p.endOffset + entryHeaderSize, length}
		if _, known := p.extentBySlice[i]; known {
			return
		}
		if _, _, err := p.readSlice(i, w); err != nil {
			return
		}
		p.indexSliceLocked(i, w)
	}
}

// indexSliceLocked adds a slice to the index. The caller must hold mu or have exclusive access to p.
func (p *Partial) indexSliceLocked(i int, w extent) {
	p.extentBySlice[i], p.endOffset = w, w.offset+int64(w.length)
	p.arrivalOrder = append(p.arrivalOrder, i)
}

// SliceCount returns how many slices the blob has.
func (p *Partial) SliceCount() int { return digest.SliceCount(p.size) }

// SlicesAfter returns the indices of the slices that arrived after the first n, and a channel that is closed when more
// arrive. A non-nil error means that the download has stopped.
func (p *Partial) SlicesAfter(n int) ([]int, <-chan struct{}, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.arrivalOrder[min(n, len(p.arrivalOrder)):]), p.changed, p.err
}

// Add verifies and stores slice i, given with its Merkle proof, and ignores duplicates. The error wraps
// digest.ErrSliceMismatch if verification fails.
func (p *Partial) Add(i int, sealed []byte) error {
	if _, err := digest.VerifySlice(sealed, p.blobDigest, p.size, i); err != nil {
		return fmt.Errorf("bundle %s: %w", p.blobDigest, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, known := p.extentBySlice[i]; known || p.writeFile == nil {
		return p.err
	}
	if _, err := p.writeFile.Write(encodeSliceEntry(i, sealed)); err != nil {
		return fmt.Errorf("store a slice of bundle %s: %w", p.blobDigest, errors.Join(err, p.writeFile.Truncate(p.endOffset)))
	}
	p.indexSliceLocked(i, extent{p.endOffset + entryHeaderSize, len(sealed)})
	close(p.changed)
	p.changed = make(chan struct{})
	return nil
}

// sliceWithProof returns a slice with its proof.
func (p *Partial) sliceWithProof(i int) ([]byte, error) {
	p.mu.Lock()
	w, ok := p.extentBySlice[i]
	ok = ok && p.writeFile != nil
	p.mu.Unlock()
	if !ok {
		return nil, ErrNotFound
	}
	_, sealed, err := p.readSlice(i, w)
	return sealed, err
}

// readSlice reads a slice and verifies it.
func (p *Partial) readSlice(i int, w extent) (content, sealed []byte, err error) {
	sealed = make([]byte, w.length)
	if _, err := p.readFile.ReadAt(sealed, w.offset); err != nil {
		return nil, nil, err
	}
	content, err = digest.VerifySlice(sealed, p.blobDigest, p.size, i)
	return content, sealed, err
}

// Commit durably stores the assembled blob and closes p. All slices must be present.
func (p *Partial) Commit(ctx context.Context) error {
	err := p.store.Put(ctx, p.blobDigest, p.size, &sliceReader{download: p})
	if err == nil {
		err = p.discard(nil)
	}
	return err
}

// sliceReader reads a Partial's slices in index order.
type sliceReader struct {
	download  *Partial
	nextSlice int
	unread    []byte
}

func (j *sliceReader) Read(b []byte) (int, error) {
	if len(j.unread) == 0 {
		if j.nextSlice == j.download.SliceCount() {
			return 0, io.EOF
		}
		j.download.mu.Lock()
		w, ok := j.download.extentBySlice[j.nextSlice]
		j.download.mu.Unlock()
		if !ok {
			return 0, fmt.Errorf("slice %d of %d is missing", j.nextSlice, j.download.SliceCount())
		}
		content, _, err := j.download.readSlice(j.nextSlice, w)
		if err != nil {
			return 0, errors.Join(err, j.download.discard(err)) // the file is corrupt, so the next attempt starts over
		}
		j.unread = content
		j.nextSlice++
	}
	n := copy(b, j.unread)
	j.unread = j.unread[n:]
	return n, nil
}

// Close stops the download and keeps its slices for the next attempt. It may be called after Commit.
func (p *Partial) Close() error { return p.finish(errDownloadStopped, false) }

// discard closes and removes the file. err is the reason, or nil if the download completed.
func (p *Partial) discard(err error) error { return p.finish(err, true) }

func (p *Partial) finish(why error, remove bool) (err error) {
	p.store.mu.Lock()
	if p.store.downloads[p.blobDigest] == p {
		delete(p.store.downloads, p.blobDigest)
	}
	p.store.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.writeFile == nil {
		return nil
	}
	err = errors.Join(p.writeFile.Close(), p.readFile.Close())
	p.writeFile, p.err = nil, why
	if why == nil {
		p.err = io.EOF
	}
	close(p.changed)
	if remove {
		err = errors.Join(err, p.store.fs.Remove(p.filePath))
	}
	return err
}

// ActiveDownload returns the download in progress for d, or nil.
func (s *Store) ActiveDownload(d perigee.Digest) *Partial {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.downloads[d]
}

// Slice returns slice i and its proof from a stored or partially downloaded blob. The error wraps ErrNotFound if the
// slice is unavailable.
func (s *Store) Slice(d perigee.Digest, i int) ([]byte, error) {
	f, size, err := s.open(d)
	if errors.Is(err, ErrNotFound) {
		p := s.ActiveDownload(d)
		if p == nil {
			return nil, err
		}
		sealed, err := p.sliceWithProof(i)
		if err != nil {
			return nil, fmt.Errorf("slice %d of bundle %s: %w", i, d, err)
		}
		return sealed, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	sealed, err := s.readSliceWithProof(d, f, size, i)
	if err != nil {
		return nil, fmt.Errorf("slice %d of bundle %s: %w", i, d, err)
	}
	return sealed, nil
}

// readSliceWithProof reads a slice of a stored blob and adds its proof. It returns ErrCorrupt if the data on disk has
// changed.
func (s *Store) readSliceWithProof(d perigee.Digest, f vfs.File, size int64, i int) ([]byte, error) {
	if i < 0 || i >= digest.SliceCount(size) {
		return nil, ErrNotFound
	}
	tree, err := s.treeCache.getOrCompute(d, func() ([]byte, error) {
		tree, got, err := digest.Tree(io.NewSectionReader(f, 0, size), size)
		if isMediaError(err) || (err == nil && got != d) {
			err = s.quarantine(d, f)
		}
		return tree, err
	})
	if err != nil {
		return nil, err
	}
	at, length := digest.SliceRange(size, i)
	slice := make([]byte, length)
	if _, err := f.ReadAt(slice, at); isMediaError(err) || errors.Is(err, io.EOF) {
		return nil, s.quarantine(d, f)
	} else if err != nil {
		return nil, err
	}
	sealed, err := digest.SliceWithProof(slice, tree, i)
	if err == nil {
		_, err = digest.VerifySlice(sealed, d, size, i)
	}
	if errors.Is(err, digest.ErrSliceMismatch) {
		return nil, s.quarantine(d, f)
	}
	return sealed, err
}

// maxCachedMerkleTrees is the number of cached Merkle trees. Each is typically a few KiB, and 512 KiB for each GiB of a layer.
const maxCachedMerkleTrees = 32

// merkleTreeCache caches the Merkle trees of recently served blobs. It is safe for concurrent use.
type merkleTreeCache struct {
	mu     sync.Mutex // guards recent; held while a tree is computed, which happens once for each blob
	recent []cachedTree
}

type cachedTree struct {
	blobDigest perigee.Digest
	tree       []byte
}

func (t *merkleTreeCache) getOrCompute(d perigee.Digest, compute func() ([]byte, error)) ([]byte, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.recent {
		if e.blobDigest == d {
			return e.tree, nil
		}
	}
	tree, err := compute()
	if err != nil {
		return nil, err
	}
	t.recent = append(t.recent, cachedTree{d, tree})
	t.recent = t.recent[max(0, len(t.recent)-maxCachedMerkleTrees):]
	return tree, nil
}

// PrunePartialDownloads removes the files of inactive downloads, except those for which needed returns true.
func (s *Store) PrunePartialDownloads(needed func(perigee.Digest) bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	entries, err := s.fs.ReadDir(s.path(partialDir))
	if err != nil {
		return fmt.Errorf("list partial bundle downloads: %w", err)
	}
	var errs []error
	for _, e := range entries {
		d, err := perigee.ParseDigest("b3:" + e.Name())
		if err == nil && (s.downloads[d] != nil || needed(d)) {
			continue
		}
		if err := s.fs.Remove(s.path(partialDir, e.Name())); err != nil {
			errs = append(errs, fmt.Errorf("remove partial download of bundle %s: %w", e.Name(), err))
		}
	}
	return errors.Join(errs...)
}
