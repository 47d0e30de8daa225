package wasip1

import (
	"io/fs"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
)

// lookupFollow is the lookup flag for following a symbolic link in the last path component.
const lookupFollow = 1

// The oflags.
const (
	openCreate = 1 << iota
	openDirectory
	openExclusive
	openTruncate

	openAll = openTruncate<<1 - 1
)

// pathOpen implements path_open(fd, lookupflags, path, len, oflags, rights, inheriting, fdflags, result).
func pathOpen(s *System, m api.Memory, p []uint64) errno {
	follow, oflags, flags := p[1]&lookupFollow != 0, uint32(p[4]), uint32(p[7])
	rights, inheriting := p[5]&rightsAll, p[6]&rightsAll
	need := rightOpen
	if oflags&openCreate != 0 {
		need |= rightCreateFile
	}
	if oflags&openTruncate != 0 {
		need |= rightPathSetSize
	}
	exclusive := oflags&(openCreate|openExclusive) == openCreate|openExclusive
	t, e := s.resolve(m, p[0], need, p[2], p[3], follow && !exclusive)
	if e != success {
		return e
	}
	if parent := s.at(p[0]); (rights|inheriting)&^parent.inheriting != 0 {
		return notcapable
	}
	if oflags&^openAll != 0 || flags&^flagsAll != 0 || oflags&(openCreate|openDirectory) == openCreate|openDirectory {
		return inval
	}
	writable := s.temp.Has(t.path)
	if e := openable(t, oflags, rights, writable); e != success {
		return e
	}
	if _, ok := m.Read(uint32(p[8]), 4); !ok {
		return fault
	}
	fd, e := s.lowestFreeFD()
	if e != success {
		return e
	}
	if writable && (t.info == nil || !t.info.IsDir()) {
		return s.openTemp(m, p[8], fd, t, oflags, rights, uint16(flags))
	}
	d := &descriptor{kind: directory, path: t.path, info: t.info, flags: uint16(flags), rights: rights & dirRights, inheriting: inheriting}
	if !t.info.IsDir() {
		f, err := s.config.Files.Open(t.path)
		if err != nil {
			return errnoOf(err)
		}
		d.kind, d.file, d.rights, d.inheriting = file, f, rights&fileRights, 0
	}
	s.fds[fd] = d
	m.WriteUint32Le(uint32(p[8]), uint32(fd))
	return success
}

// openTemp opens or creates a file in /tmp.
func (s *System) openTemp(m api.Memory, result uint64, fd int, t target, oflags uint32, rights uint64, flags uint16) errno {
	if t.info == nil {
		n := &tempdir.Node{}
		if err := s.temp.Add(t.path, n); err != nil {
			return errnoOf(err)
		}
		t.info = tempdir.Named(n, t.path)
	}
	f := t.info.(tempdir.File)
	if oflags&openTruncate != 0 {
		_ = s.temp.Resize(f.Node, 0) // truncating to zero cannot fail
	}
	s.temp.Open(f.Node)
	s.fds[fd] = &descriptor{kind: file, path: t.path, info: f, file: f, temp: f.Node, flags: flags, rights: rights & tempRights}
	m.WriteUint32Le(uint32(result), uint32(fd))
	return success
}

// openable checks whether t can be opened with the given flags and rights.
func openable(t target, oflags uint32, rights uint64, writable bool) errno {
	switch {
	case t.info == nil && oflags&openCreate == 0, t.info == nil && t.slash:
		return noent
	case t.info == nil && writable:
		return success
	case t.info == nil:
		return rofs
	case oflags&(openCreate|openExclusive) == openCreate|openExclusive:
		return exist
	case t.info.Mode()&fs.ModeSymlink != 0:
		return loop
	case oflags&openDirectory != 0 && !t.info.IsDir():
		return notdir
	case t.info.IsDir() && (oflags&(openTruncate|openCreate) != 0 || oflags&openDirectory == 0 && rights&rightWrite != 0):
		return isdir
	case t.info.IsDir(), writable:
		return success
	case oflags&openTruncate != 0, rights&(rightWrite|rightAllocate) != 0:
		return rofs
	case !t.info.Mode().IsRegular():
		return acces
	}
	return success
}

// pathFilestatGet implements path_filestat_get(fd, lookupflags, path, len, result).
func pathFilestatGet(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightPathStat, p[2], p[3], p[1]&lookupFollow != 0)
	if e != success {
		return e
	}
	b, ok := m.Read(uint32(p[4]), filestatSize)
	if !ok {
		return fault
	}
	putFilestat(b, t.path, t.info)
	return success
}

// resolveExisting is like resolve, but fails if the file does not exist.
func (s *System) resolveExisting(m api.Memory, fd, right, ptr, n uint64, follow bool) (target, errno) {
	t, e := s.resolve(m, fd, right, ptr, n, follow)
	if e == success && t.info == nil {
		e = noent
	}
	return t, e
}

// pathReadlink (fd, path, len, buf, len, result) reads a link's target, truncated to fit the buffer.
func pathReadlink(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightReadlink, p[1], p[2], false)
	switch {
	case e != success:
		return e
	case t.info.Mode()&fs.ModeSymlink == 0:
		return inval
	}
	to, e := s.readlink(t.path)
	if e != success {
		return e
	}
	b, ok := m.Read(uint32(p[3]), uint32(p[4]))
	if !ok || !m.WriteUint32Le(uint32(p[5]), uint32(min(len(b), len(to)))) {
		return fault
	}
	copy(b, to)
	return success
}

// The functions below can only modify /tmp. For other paths, argument errors take precedence over EROFS.

// pathCreateDirectory implements path_create_directory(fd, path, len).
func pathCreateDirectory(s *System, m api.Memory, p []uint64) errno {
	return s.make(m, p[0], rightCreateDirectory, p[1], p[2], func(name string) errno {
		return errnoOf(s.temp.Add(name, tempdir.NewDir()))
	})
}

// make checks that a path is in /tmp and does not exist, then calls add to create it.
func (s *System) make(m api.Memory, fd, right, ptr, n uint64, add func(name string) errno) errno {
	t, e := s.resolve(m, fd, right, ptr, n, false)
	switch {
	case e != success:
		return e
	case t.info != nil:
		return exist
	case s.temp.Has(t.path):
		return add(t.path)
	}
	return rofs
}

// rejectLink is the callback for creating links, which /tmp does not support.
func rejectLink(string) errno { return notsup }

// pathFilestatSetTimes implements path_filestat_set_times(fd, lookupflags, path, len, atime, mtime, fstflags).
func pathFilestatSetTimes(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightPathSetTimes, p[2], p[3], p[1]&lookupFollow != 0)
	switch {
	case e != success:
		return e
	case !validTimes(p[6]):
		return inval
	case s.temp.Has(t.path):
		return success // ignored: timestamps follow content changes
	}
	return rofs
}

// pathLink implements path_link(old fd, lookupflags, old path, len, new fd, new path, len).
func pathLink(s *System, m api.Memory, p []uint64) errno {
	if _, e := s.resolveExisting(m, p[0], rightLinkSource, p[2], p[3], p[1]&lookupFollow != 0); e != success {
		return e
	}
	return s.make(m, p[4], rightLinkTarget, p[5], p[6], rejectLink)
}

// pathRemoveDirectory implements path_remove_directory(fd, path, len).
func pathRemoveDirectory(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightRemoveDirectory, p[1], p[2], false)
	switch {
	case e != success:
		return e
	case !t.info.IsDir():
		return notdir
	case s.temp.Has(t.path):
		return errnoOf(s.temp.Remove(t.path))
	}
	return rofs
}

// pathRename implements path_rename(old fd, old path, len, new fd, new path, len).
func pathRename(s *System, m api.Memory, p []uint64) errno {
	from, e := s.resolveExisting(m, p[0], rightRenameSource, p[1], p[2], false)
	if e != success {
		return e
	}
	to, e := s.resolve(m, p[3], rightRenameTarget, p[4], p[5], false)
	switch {
	case e != success:
		return e
	case s.temp.Has(from.path) && s.temp.Has(to.path):
		return errnoOf(s.temp.Rename(from.path, to.path))
	}
	return rofs
}

// pathSymlink implements path_symlink(text, len, fd, path, len).
func pathSymlink(s *System, m api.Memory, p []uint64) errno {
	text, ok := m.Read(uint32(p[0]), uint32(p[1]))
	switch {
	case !ok:
		return fault
	case len(text) == 0:
		return noent
	}
	return s.make(m, p[2], rightSymlink, p[3], p[4], rejectLink)
}

// pathUnlinkFile implements path_unlink_file(fd, path, len).
func pathUnlinkFile(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightUnlink, p[1], p[2], false)
	switch {
	case e != success:
		return e
	case t.info.IsDir():
		return isdir
	case s.temp.Has(t.path):
		return errnoOf(s.temp.Remove(t.path))
	}
	return rofs
}
