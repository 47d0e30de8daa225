package wasip1

import (
	"cmp"
	"io/fs"
	"math"
	"path"
	"slices"

	"github.com/tetratelabs/wazero/api"
)

type dirEntry struct {
	name string
	ino  uint64
	kind byte
}

const direntSize = 24

// fdReaddir (fd, buf, len, cookie, result) fills the buffer with entries starting at cookie, truncating the last one if
// necessary. A partly filled buffer signals the end. A cookie is an entry's index, which is stable for read-only
// directories.
func fdReaddir(s *System, m api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	switch {
	case d == nil:
		return errnoBadf
	case d.kind != kindDirectory:
		return errnoNotDir
	case d.rights&rightReaddir == 0:
		return errnoNotCapable
	}
	b, ok := m.Read(uint32(p[1]), uint32(p[2]))
	if !ok || !m.WriteUint32Le(uint32(p[4]), 0) {
		return errnoFault
	}
	list, e := s.listDir(d.path)
	if e != errnoSuccess {
		return e
	}
	used := 0
	for i := min(p[3], math.MaxInt32); i < uint64(len(list)) && used < len(b); i++ {
		var head [direntSize]byte
		littleEndian.PutUint64(head[:], i+1)
		littleEndian.PutUint64(head[8:], list[i].ino)
		littleEndian.PutUint32(head[16:], uint32(len(list[i].name)))
		head[20] = list[i].kind
		used += copy(b[used:], head[:])
		used += copy(b[used:], list[i].name)
	}
	m.WriteUint32Le(uint32(p[4]), uint32(used))
	s.config.Charge(used)
	return errnoSuccess
}

// listDir returns a directory's entries. Read-only listings are cached, so each is allocated once per request.
func (s *System) listDir(dir string) ([]dirEntry, errno) {
	s.initTempDir()
	if s.tempDir.Has(dir) {
		found, err := s.tempDir.List(dir)
		return buildDirListing(dir, found), errnoOf(err)
	}
	if l, ok := s.dirListingCache[dir]; ok {
		return l, errnoSuccess
	}
	if e := s.countLookup(); e != errnoSuccess {
		return nil, e
	}
	found, err := fs.ReadDir(s.config.Files, dir)
	if err != nil {
		return nil, errnoOf(err)
	}
	if s.tempDir != nil && dir == "." {
		found = append(found, s.tempDir.Entry())
	}
	l := buildDirListing(dir, found)
	if s.dirListingCache == nil {
		s.dirListingCache = map[string][]dirEntry{}
	}
	s.dirListingCache[dir] = l
	return l, errnoSuccess
}

// buildDirListing returns a sorted listing that starts with "." and "..".
func buildDirListing(dir string, found []fs.DirEntry) []dirEntry {
	parent := path.Dir(dir)
	l := make([]dirEntry, 0, len(found)+2)
	l = append(l, dirEntry{".", inodeForPath(dir), typeDirectory}, dirEntry{"..", inodeForPath(parent), typeDirectory})
	for _, f := range found {
		l = append(l, dirEntry{f.Name(), inodeForPath(path.Join(dir, f.Name())), fileTypeOf(f.Type())})
	}
	slices.SortFunc(l[2:], func(a, b dirEntry) int { return cmp.Compare(a.name, b.name) })
	return l
}
