package wasip1

import (
	"cmp"
	"io/fs"
	"math"
	"path"
	"slices"

	"github.com/tetratelabs/wazero/api"
)

// entry is a directory entry.
type entry struct {
	name string
	ino  uint64
	kind byte
}

const direntSize = 24

// fdReaddir (fd, buf, len, cookie, result) fills the buffer with entries starting at cookie, truncating the last one if
// necessary. A partly filled buffer signals the end. A cookie is an entry's index, which is stable for read-only
// directories.
func fdReaddir(s *System, m api.Memory, p []uint64) errno {
	d := s.at(p[0])
	switch {
	case d == nil:
		return badf
	case d.kind != directory:
		return notdir
	case d.rights&rightReaddir == 0:
		return notcapable
	}
	b, ok := m.Read(uint32(p[1]), uint32(p[2]))
	if !ok || !m.WriteUint32Le(uint32(p[4]), 0) {
		return fault
	}
	list, e := s.list(d.path)
	if e != success {
		return e
	}
	used := 0
	for i := min(p[3], math.MaxInt32); i < uint64(len(list)) && used < len(b); i++ {
		var head [direntSize]byte
		le.PutUint64(head[:], i+1)
		le.PutUint64(head[8:], list[i].ino)
		le.PutUint32(head[16:], uint32(len(list[i].name)))
		head[20] = list[i].kind
		used += copy(b[used:], head[:])
		used += copy(b[used:], list[i].name)
	}
	m.WriteUint32Le(uint32(p[4]), uint32(used))
	s.config.Charge(used)
	return success
}

// list returns a directory's entries. Read-only listings are cached, so each is allocated once per request.
func (s *System) list(dir string) ([]entry, errno) {
	s.initTemp()
	if s.temp.Has(dir) {
		found, err := s.temp.List(dir)
		return entries(dir, found), errnoOf(err)
	}
	if l, ok := s.listings[dir]; ok {
		return l, success
	}
	if e := s.countLookup(); e != success {
		return nil, e
	}
	found, err := fs.ReadDir(s.config.Files, dir)
	if err != nil {
		return nil, errnoOf(err)
	}
	if s.temp != nil && dir == "." {
		found = append(found, s.temp.Entry())
	}
	l := entries(dir, found)
	if s.listings == nil {
		s.listings = map[string][]entry{}
	}
	s.listings[dir] = l
	return l, success
}

// entries returns a sorted listing that starts with "." and "..".
func entries(dir string, found []fs.DirEntry) []entry {
	parent := path.Dir(dir)
	l := make([]entry, 0, len(found)+2)
	l = append(l, entry{".", inode(dir), typeDirectory}, entry{"..", inode(parent), typeDirectory})
	for _, f := range found {
		l = append(l, entry{f.Name(), inode(path.Join(dir, f.Name())), typeOf(f.Type())})
	}
	slices.SortFunc(l[2:], func(a, b entry) int { return cmp.Compare(a.name, b.name) })
	return l
}
