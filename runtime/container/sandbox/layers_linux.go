package sandbox

import (
	"cmp"
	"crypto/rand"
	"encoding/base32"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

const (
	maxLayers = 127

	// ownerLifetime is how long the layers of a silent owner are kept. Its node has probably been removed.
	ownerLifetime = 7 * 24 * time.Hour
)

// layerStore keeps unpacked layers. It is only a cache, because nodes send missing layers again. Its directory has:
//
//	unpacked-UID-GID/LAYER/        a complete layer, whose files belong to these subordinate IDs
//	unpacked-UID-GID/scratch/      layers that are being unpacked or deleted, and the writable layers of instances
//	unpacked-UID-GID/owners/OWNER/ an empty file for each layer that a node wants
type layerStore struct {
	dir     string
	ids     idMapping
	durable bool // the store outlives the service, so it must survive a power cut

	mu    sync.Mutex // mu guards inUse and the owners' directories
	inUse map[string]*layerUse
}

type layerUse struct {
	users     int
	unpacking sync.Mutex
	unwanted  bool // a collection has spared the layer only because it was in use
}

// layerName returns 150 bits of a digest. With longer names, maxLayers would not fit into the options of a mount.
func layerName(d perigee.Digest) string { return base32.StdEncoding.EncodeToString(d[:])[:30] }

func openLayerStore(parent string, ids idMapping, durable bool) (*layerStore, error) {
	s := &layerStore{
		dir:     filepath.Join(parent, fmt.Sprintf("unpacked-%d-%d", ids.UID, ids.GID)),
		ids:     ids,
		durable: durable,
		inUse:   map[string]*layerUse{},
	}
	stores, _ := fs.Glob(os.DirFS(parent), "unpacked-[0-9]*-[0-9]*")
	for _, name := range stores {
		if name != filepath.Base(s.dir) { // the subordinate IDs have changed
			reportProblem(os.RemoveAll(filepath.Join(parent, name)))
		}
	}
	return s, cmp.Or(os.RemoveAll(s.path("scratch")), os.MkdirAll(s.path("scratch"), 0o700), os.MkdirAll(s.path("owners"), 0o700))
}

func (s *layerStore) path(name string) string { return filepath.Join(s.dir, name) }

func (s *layerStore) scratchPath() string { return s.path("scratch/" + rand.Text()) }

// acquire unpacks the missing layers, and keeps all of them until release is called. The caller must call release after
// an error too.
func (s *layerStore) acquire(owner string, layers []Layer, ask func(Layer) (*os.File, error)) (release func(), err error) {
	var held []string
	release = func() { s.release(held) }
	if len(layers) > maxLayers {
		return release, fmt.Errorf("the image has %d layers: use at most %d", len(layers), maxLayers)
	}
	for _, l := range layers {
		held = append(held, layerName(l.Digest))
		use, err := s.hold(owner, layerName(l.Digest))
		if err == nil {
			err = s.ensure(use, l, ask)
		}
		if err != nil {
			return release, fmt.Errorf("unpack layer %s: %w", l.Digest.Short(), err)
		}
	}
	return release, nil
}

func (s *layerStore) hold(owner, name string) (*layerUse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	use := cmp.Or(s.inUse[name], new(layerUse))
	use.users++
	s.inUse[name] = use
	dir, err := s.touchOwner(owner)
	if err != nil {
		return nil, err
	}
	return use, os.WriteFile(filepath.Join(dir, name), nil, 0o600)
}

func (s *layerStore) touchOwner(owner string) (dir string, err error) {
	dir = s.path("owners/" + layerName(digest.Sum([]byte(owner))))
	return dir, cmp.Or(os.MkdirAll(dir, 0o700), os.Chtimes(dir, time.Time{}, time.Now()))
}

func (s *layerStore) ensure(use *layerUse, l Layer, ask func(Layer) (*os.File, error)) error {
	use.unpacking.Lock()
	defer use.unpacking.Unlock()
	final := s.path(layerName(l.Digest))
	if _, err := os.Stat(final); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	room, err := s.room()
	if err != nil {
		return err
	}
	if l.Unpacked > room {
		return fmt.Errorf("it needs %d MiB, but the disk of %s can spare only %d MiB", l.Unpacked>>20, s.dir, room>>20)
	}
	pipe, err := ask(l)
	if err != nil {
		return err
	}
	defer pipe.Close()
	scratch := s.scratchPath()
	defer os.RemoveAll(scratch)
	if err := unpackLayer(scratch, impatientReader{pipe}, l, s.ids, room); err != nil {
		return err
	}
	if err := s.sync(); err != nil {
		return err
	}
	return os.Rename(scratch, final)
}

// room returns the bytes that a layer may take. It leaves a reserve for the node, which usually shares the disk.
func (s *layerStore) room() (int64, error) {
	const reserve = 256 << 20
	var disk unix.Statfs_t
	err := unix.Statfs(s.dir, &disk)
	return max(int64(disk.Bavail)*int64(disk.Bsize)-reserve, 0), err
}

func (s *layerStore) sync() error {
	if !s.durable {
		return nil
	}
	dir, err := os.Open(s.dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Syncfs(int(dir.Fd()))
}

// impatientReader fails if a client stalls, because other clients may be waiting for the same layer.
type impatientReader struct{ pipe *os.File }

// Read implements io.Reader.
func (r impatientReader) Read(p []byte) (int, error) {
	if err := r.pipe.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		return 0, err
	}
	return r.pipe.Read(p)
}

func (s *layerStore) release(names []string) {
	s.mu.Lock()
	unwanted := false
	for _, name := range names {
		use := s.inUse[name]
		use.users--
		if use.users == 0 {
			delete(s.inUse, name)
			unwanted = unwanted || use.unwanted
		}
	}
	s.mu.Unlock()
	if unwanted {
		reportProblem(s.collect())
	}
}

func (s *layerStore) retain(owner string, keep []perigee.Digest) error {
	kept := map[string]bool{}
	for _, d := range keep {
		kept[layerName(d)] = true
	}
	s.mu.Lock()
	dir, err := s.touchOwner(owner)
	wanted, readErr := os.ReadDir(dir)
	for _, entry := range wanted {
		if !kept[entry.Name()] {
			err = cmp.Or(err, os.Remove(filepath.Join(dir, entry.Name())))
		}
	}
	s.mu.Unlock()
	return cmp.Or(err, readErr, s.collect())
}

func (s *layerStore) collectPeriodically() {
	for range time.Tick(time.Hour) {
		reportProblem(s.collect())
	}
}

// collect deletes the layers that no owner wants and no instance uses.
func (s *layerStore) collect() error {
	garbage, err := s.moveGarbageAside()
	for _, path := range garbage {
		err = cmp.Or(err, os.RemoveAll(path))
	}
	return err
}

func (s *layerStore) moveGarbageAside() (garbage []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wanted, err := s.wantedLayers()
	if err != nil {
		return nil, err
	}
	for name, use := range s.inUse {
		use.unwanted = !wanted[name]
	}
	entries, err := os.ReadDir(s.dir)
	for _, entry := range entries {
		if name := entry.Name(); name != "scratch" && name != "owners" && !wanted[name] && s.inUse[name] == nil {
			aside := s.scratchPath()
			garbage = append(garbage, aside)
			err = cmp.Or(err, os.Rename(s.path(name), aside))
		}
	}
	return garbage, err
}

// wantedLayers returns the layers of all owners, and forgets the owners that have been silent for too long.
func (s *layerStore) wantedLayers() (map[string]bool, error) {
	wanted := map[string]bool{}
	owners, err := os.ReadDir(s.path("owners"))
	for _, owner := range owners {
		dir := s.path("owners/" + owner.Name())
		if info, statErr := owner.Info(); statErr == nil && time.Since(info.ModTime()) > ownerLifetime {
			err = cmp.Or(err, os.RemoveAll(dir))
			continue
		}
		entries, readErr := os.ReadDir(dir)
		err = cmp.Or(err, readErr)
		for _, entry := range entries {
			wanted[entry.Name()] = true
		}
	}
	return wanted, err
}
