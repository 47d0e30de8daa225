package wasip1

import (
	"io/fs"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
)

// lookupFlagFollowSymlink is the lookup flag for following a symbolic link in the last path component.
const lookupFlagFollowSymlink = 1

// WASI flags for opening a file (oflags).
const (
	openCreate = 1 << iota
	openDirectory
	openExclusive
	openTruncate

	allOpenFlags = openTruncate<<1 - 1
)

// pathOpen implements path_open(fd, lookupflags, path, len, oflags, rights, inheriting, fdflags, result).
func pathOpen(s *System, m api.Memory, p []uint64) errno {
	follow, oflags, flags := p[1]&lookupFlagFollowSymlink != 0, uint32(p[4]), uint32(p[7])
	rights, inheriting := p[5]&rightsAll, p[6]&rightsAll

	need := rightOpen
	if oflags&openCreate != 0 {
		need |= rightCreateFile
	}
	if oflags&openTruncate != 0 {
		need |= rightPathSetSize
	}

	// As in POSIX, exclusive creation does not follow a symbolic link at the end of the path.
	exclusive := oflags&(openCreate|openExclusive) == openCreate|openExclusive
	target, e := s.resolvePath(m, p[0], need, p[2], p[3], follow && !exclusive)
	if e != errnoSuccess {
		return e
	}

	if parent := s.descriptorAt(p[0]); (rights|inheriting)&^parent.inheritingRights != 0 {
		return errnoNotCapable
	}
	unknownFlags := oflags&^allOpenFlags != 0 || flags&^allFDFlags != 0
	createsDirectory := oflags&(openCreate|openDirectory) == openCreate|openDirectory
	if unknownFlags || createsDirectory {
		return errnoInval
	}

	// Only /tmp is writable. Has tests where the path lies, and not whether it exists. target.info is nil for a missing
	// file, which checkOpenable accepts only if it is to be created there.
	writable := s.tempDir.Has(target.path)
	if e := checkOpenable(target, oflags, rights, writable); e != errnoSuccess {
		return e
	}

	// Check the result's address and find a descriptor first, so that neither can fail after a file was created.
	if _, ok := m.Read(uint32(p[8]), 4); !ok {
		return errnoFault
	}
	fd, e := s.lowestFreeFD()
	if e != errnoSuccess {
		return e
	}

	if writable && (target.info == nil || !target.info.IsDir()) {
		return s.openTempFile(m, p[8], fd, target, oflags, rights, uint16(flags))
	}

	d := &descriptor{
		kind:             kindDirectory,
		path:             target.path,
		info:             target.info,
		flags:            uint16(flags),
		rights:           rights & dirRights,
		inheritingRights: inheriting,
	}
	if !target.info.IsDir() {
		f, err := s.config.Files.Open(target.path)
		if err != nil {
			return errnoOf(err)
		}
		d.kind, d.file, d.rights, d.inheritingRights = kindFile, f, rights&fileRights, 0
	}

	s.fds[fd] = d
	m.WriteUint32Le(uint32(p[8]), uint32(fd))
	return errnoSuccess
}

// openTempFile opens or creates a file in /tmp.
func (s *System) openTempFile(m api.Memory, result uint64, fd int, t resolvedPath, oflags uint32, rights uint64, flags uint16) errno {
	if t.info == nil {
		n := &tempdir.Node{}
		if err := s.tempDir.Add(t.path, n); err != nil {
			return errnoOf(err)
		}
		t.info = tempdir.Named(n, t.path)
	}
	f := t.info.(tempdir.File)
	if oflags&openTruncate != 0 {
		_ = s.tempDir.Resize(f.Node, 0) // truncating to zero cannot fail
	}
	s.tempDir.Open(f.Node)
	s.fds[fd] = &descriptor{
		kind:     kindFile,
		path:     t.path,
		info:     f,
		file:     f,
		tempNode: f.Node,
		flags:    flags,
		rights:   rights & tempFileRights,
	}
	m.WriteUint32Le(uint32(result), uint32(fd))
	return errnoSuccess
}

// checkOpenable checks whether t can be opened with the given flags and rights.
func checkOpenable(t resolvedPath, oflags uint32, rights uint64, writable bool) errno {
	writesAsFile := oflags&(openTruncate|openCreate) != 0 || (oflags&openDirectory == 0 && rights&rightWrite != 0)

	switch {
	case t.info == nil && oflags&openCreate == 0, t.info == nil && t.mustBeDir:
		return errnoNoEnt
	case t.info == nil && writable:
		return errnoSuccess
	case t.info == nil:
		return errnoRofs
	case oflags&(openCreate|openExclusive) == openCreate|openExclusive:
		return errnoExist
	case t.info.Mode()&fs.ModeSymlink != 0:
		return errnoLoop
	case oflags&openDirectory != 0 && !t.info.IsDir():
		return errnoNotDir
	case t.info.IsDir() && writesAsFile:
		return errnoIsDir
	case t.info.IsDir(), writable:
		return errnoSuccess
	case oflags&openTruncate != 0, rights&(rightWrite|rightAllocate) != 0:
		return errnoRofs
	case !t.info.Mode().IsRegular():
		return errnoAcces
	}
	return errnoSuccess
}

// pathFilestatGet implements path_filestat_get(fd, lookupflags, path, len, result).
func pathFilestatGet(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightPathStat, p[2], p[3], p[1]&lookupFlagFollowSymlink != 0)
	if e != errnoSuccess {
		return e
	}
	b, ok := m.Read(uint32(p[4]), filestatSize)
	if !ok {
		return errnoFault
	}
	putFilestat(b, t.path, t.info)
	return errnoSuccess
}

// resolveExisting is like resolvePath, but fails if the file does not exist.
func (s *System) resolveExisting(m api.Memory, fd, right, ptr, n uint64, follow bool) (resolvedPath, errno) {
	t, e := s.resolvePath(m, fd, right, ptr, n, follow)
	if e == errnoSuccess && t.info == nil {
		e = errnoNoEnt
	}
	return t, e
}

// pathReadlink (fd, path, len, buf, len, result) reads a link's target, truncated to fit the buffer.
func pathReadlink(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightReadlink, p[1], p[2], false)
	switch {
	case e != errnoSuccess:
		return e
	case t.info.Mode()&fs.ModeSymlink == 0:
		return errnoInval
	}
	to, e := s.readlink(t.path)
	if e != errnoSuccess {
		return e
	}
	b, ok := m.Read(uint32(p[3]), uint32(p[4]))
	if !ok || !m.WriteUint32Le(uint32(p[5]), uint32(min(len(b), len(to)))) {
		return errnoFault
	}
	copy(b, to)
	return errnoSuccess
}

// The functions below can only modify /tmp. For other paths, argument errors take precedence over EROFS.

// pathCreateDirectory implements path_create_directory(fd, path, len).
func pathCreateDirectory(s *System, m api.Memory, p []uint64) errno {
	return s.createInTemp(m, p[0], rightCreateDirectory, p[1], p[2], func(name string) errno {
		return errnoOf(s.tempDir.Add(name, tempdir.NewDir()))
	})
}

// createInTemp checks that a path is in /tmp and does not exist, then calls add to create it.
func (s *System) createInTemp(m api.Memory, fd, right, ptr, n uint64, add func(name string) errno) errno {
	t, e := s.resolvePath(m, fd, right, ptr, n, false)
	switch {
	case e != errnoSuccess:
		return e
	case t.info != nil:
		return errnoExist
	case s.tempDir.Has(t.path):
		return add(t.path)
	}
	return errnoRofs
}

// rejectLink is the callback for creating links, which /tmp does not support.
func rejectLink(string) errno { return errnoNotSup }

// pathFilestatSetTimes implements path_filestat_set_times(fd, lookupflags, path, len, atime, mtime, fstflags).
func pathFilestatSetTimes(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightPathSetTimes, p[2], p[3], p[1]&lookupFlagFollowSymlink != 0)
	switch {
	case e != errnoSuccess:
		return e
	case !validTimestampFlags(p[6]):
		return errnoInval
	case s.tempDir.Has(t.path):
		return errnoSuccess // the new times are ignored: timestamps change only when the content does
	}
	return errnoRofs
}

// pathLink implements path_link(old fd, lookupflags, old path, len, new fd, new path, len).
func pathLink(s *System, m api.Memory, p []uint64) errno {
	if _, e := s.resolveExisting(m, p[0], rightLinkSource, p[2], p[3], p[1]&lookupFlagFollowSymlink != 0); e != errnoSuccess {
		return e
	}
	return s.createInTemp(m, p[4], rightLinkTarget, p[5], p[6], rejectLink)
}

// pathRemoveDirectory implements path_remove_directory(fd, path, len).
func pathRemoveDirectory(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightRemoveDirectory, p[1], p[2], false)
	switch {
	case e != errnoSuccess:
		return e
	case !t.info.IsDir():
		return errnoNotDir
	case s.tempDir.Has(t.path):
		return errnoOf(s.tempDir.Remove(t.path))
	}
	return errnoRofs
}

// pathRename implements path_rename(old fd, old path, len, new fd, new path, len).
func pathRename(s *System, m api.Memory, p []uint64) errno {
	from, e := s.resolveExisting(m, p[0], rightRenameSource, p[1], p[2], false)
	if e != errnoSuccess {
		return e
	}
	to, e := s.resolvePath(m, p[3], rightRenameTarget, p[4], p[5], false)
	switch {
	case e != errnoSuccess:
		return e
	case s.tempDir.Has(from.path) && s.tempDir.Has(to.path):
		return errnoOf(s.tempDir.Rename(from.path, to.path))
	}
	return errnoRofs
}

// pathSymlink implements path_symlink(text, len, fd, path, len).
func pathSymlink(s *System, m api.Memory, p []uint64) errno {
	text, ok := m.Read(uint32(p[0]), uint32(p[1]))
	switch {
	case !ok:
		return errnoFault
	case len(text) == 0:
		return errnoNoEnt
	}
	return s.createInTemp(m, p[2], rightSymlink, p[3], p[4], rejectLink)
}

// pathUnlinkFile implements path_unlink_file(fd, path, len).
func pathUnlinkFile(s *System, m api.Memory, p []uint64) errno {
	t, e := s.resolveExisting(m, p[0], rightUnlink, p[1], p[2], false)
	switch {
	case e != errnoSuccess:
		return e
	case t.info.IsDir():
		return errnoIsDir
	case s.tempDir.Has(t.path):
		return errnoOf(s.tempDir.Remove(t.path))
	}
	return errnoRofs
}
