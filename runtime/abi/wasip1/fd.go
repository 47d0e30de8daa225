package wasip1

import (
	"math"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
)

// Sizes of WASI structures in bytes.
const (
	fdstatSize   = 24
	filestatSize = 64
	prestatSize  = 8
)

// WASI file descriptor flags (fdflags).
const (
	flagAppend = 1 << iota
	flagDsync
	flagNonblock
	flagRsync
	flagSync

	allFDFlags = flagSync<<1 - 1
)

// fdClose implements fd_close(fd).
func fdClose(s *System, _ api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	if d == nil {
		return errnoBadf
	}
	if d.kind != kindClient && d.kind != kindRequest {
		s.closeFD(uint32(p[0]))
	}
	return errnoSuccess
}

// fdRenumber (from, to) closes to and moves from to that number. It rejects "/", which C libraries track by number, and
// sockets, whose numbers are never reused.
func fdRenumber(s *System, _ api.Memory, p []uint64) errno {
	from, to := s.descriptorAt(p[0]), s.descriptorAt(p[1])
	switch {
	case from == nil, to == nil, from.kind == kindClient, to.kind == kindClient, from.kind == kindRequest, to.kind == kindRequest:
		return errnoBadf
	case from.preopen, to.preopen, from.kind == kindTCP, to.kind == kindTCP:
		return errnoNotSup
	case from == to:
		return errnoSuccess
	}
	s.closeFD(uint32(p[1]))
	s.fds[uint32(p[1])], s.fds[uint32(p[0])] = from, nil
	return errnoSuccess
}

// fdPrestatGet (fd, result) lets a program discover its preopened directories.
func fdPrestatGet(s *System, m api.Memory, p []uint64) errno {
	if d := s.descriptorAt(p[0]); d == nil || !d.preopen {
		return errnoBadf
	}
	b, ok := m.Read(uint32(p[1]), prestatSize)
	if !ok {
		return errnoFault
	}
	clear(b)
	littleEndian.PutUint32(b[4:], uint32(len(rootDirName)))
	return errnoSuccess
}

const rootDirName = "/"

// fdPrestatDirName implements fd_prestat_dir_name(fd, path, len).
func fdPrestatDirName(s *System, m api.Memory, p []uint64) errno {
	if d := s.descriptorAt(p[0]); d == nil || !d.preopen {
		return errnoBadf
	}
	if uint32(p[2]) < uint32(len(rootDirName)) {
		return errnoNameTooLong
	}
	b, ok := m.Read(uint32(p[1]), uint32(len(rootDirName)))
	if !ok {
		return errnoFault
	}
	copy(b, rootDirName)
	return errnoSuccess
}

// fdFdstatGet implements fd_fdstat_get(fd, result).
func fdFdstatGet(s *System, m api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	if d == nil {
		return errnoBadf
	}
	b, ok := m.Read(uint32(p[1]), fdstatSize)
	if !ok {
		return errnoFault
	}
	clear(b)
	switch d.kind {
	case kindFile:
		b[0] = typeRegular
	case kindDirectory:
		b[0] = typeDirectory
	case kindTCP:
		b[0] = typeSocket
	}
	littleEndian.PutUint16(b[2:], d.flags)
	littleEndian.PutUint64(b[8:], d.rights)
	littleEndian.PutUint64(b[16:], d.inheritingRights)
	return errnoSuccess
}

// fdFdstatSetFlags (fd, flags) sets descriptor flags. Go's runtime makes the standard streams nonblocking at startup.
// This succeeds but has no effect, and reads still block.
func fdFdstatSetFlags(s *System, _ api.Memory, p []uint64) errno {
	d, e := s.descriptorWithRights(p[0], rightSetFlags)
	flags := uint32(p[1])
	switch {
	case e != errnoSuccess:
		return e
	case flags&^allFDFlags != 0:
		return errnoInval
	case d.kind == kindTCP:
		d.flags = uint16(flags & flagNonblock)
		return errnoSuccess
	case d.isStream():
		return errnoSuccess
	case flags&^(flagAppend|flagNonblock) != uint32(d.flags)&^(flagAppend|flagNonblock):
		return errnoNotSup // like fcntl, this cannot change the sync flags
	}
	d.flags = uint16(flags)
	return errnoSuccess
}

// fdFdstatSetRights (fd, base, inheriting) reduces a descriptor's rights. It cannot add any.
func fdFdstatSetRights(s *System, _ api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	switch {
	case d == nil:
		return errnoBadf
	case p[1]&^d.rights != 0, p[2]&^d.inheritingRights != 0:
		return errnoNotCapable
	}
	d.rights, d.inheritingRights = p[1], p[2]
	return errnoSuccess
}

// fdFilestatGet implements fd_filestat_get(fd, result).
func fdFilestatGet(s *System, m api.Memory, p []uint64) errno {
	d, e := s.descriptorWithRights(p[0], rightStat)
	if e != errnoSuccess {
		return e
	}
	b, ok := m.Read(uint32(p[1]), filestatSize)
	if !ok {
		return errnoFault
	}
	info := d.info
	switch {
	case d.isStream():
		clear(b)
		littleEndian.PutUint64(b[8:], uint64(d.kind))
		if d.kind == kindTCP {
			b[16] = typeSocket
		}
		littleEndian.PutUint64(b[24:], 1)
		return errnoSuccess
	case info == nil: // the directory "/"
		if info, e = s.stat(d.path); e != errnoSuccess {
			return e
		}
	}
	putFilestat(b, d.path, info)
	return errnoSuccess
}

// fdSeek implements fd_seek(fd, delta, whence, result).
func fdSeek(s *System, m api.Memory, p []uint64) errno {
	const set, current, end = 0, 1, 2
	delta, whence := int64(p[1]), uint32(p[2])
	rewinds := delta == 0 && (whence == set || whence == current)
	onlyTells := delta == 0 && whence == current

	d := s.descriptorAt(p[0])
	switch {
	case d == nil:
		return errnoBadf
	case d.kind == kindDirectory && rewinds:
		return putOffset(m, p[3], 0)
	case d.kind == kindDirectory:
		return errnoInval
	case !d.seekable():
		return errnoSpipe
	case d.rights&rightSeek == 0 && (d.rights&rightTell == 0 || !onlyTells):
		return errnoNotCapable
	}

	var base int64
	switch whence {
	case set:
	case current:
		base = d.offset
	case end:
		base = d.info.Size()
	default:
		return errnoInval
	}
	if base+delta < 0 { // also catches overflow
		return errnoInval
	}

	if e := putOffset(m, p[3], base+delta); e != errnoSuccess {
		return e
	}
	d.offset = base + delta
	return errnoSuccess
}

// fdTell implements fd_tell(fd, result).
func fdTell(s *System, m api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	switch {
	case d == nil:
		return errnoBadf
	case d.kind == kindDirectory:
		return putOffset(m, p[1], 0)
	case !d.seekable():
		return errnoSpipe
	case d.rights&(rightTell|rightSeek) == 0:
		return errnoNotCapable
	}
	return putOffset(m, p[1], d.offset)
}

func putOffset(m api.Memory, ptr uint64, offset int64) errno {
	if !m.WriteUint64Le(uint32(ptr), uint64(offset)) {
		return errnoFault
	}
	return errnoSuccess
}

// fdAdvise (fd, offset, len, advice) validates its arguments and ignores the advice.
func fdAdvise(s *System, _ api.Memory, p []uint64) errno {
	const last = 5 // the highest valid advice value, noreuse
	d := s.descriptorAt(p[0])
	switch {
	case d == nil, d.kind == kindDirectory:
		return errnoBadf
	case d.isStream():
		return errnoSpipe
	case d.rights&rightAdvise == 0:
		return errnoNotCapable
	case uint32(p[3]) > last, p[1] > math.MaxInt64, p[2] > math.MaxInt64-p[1]:
		return errnoInval
	}
	return errnoSuccess
}

// fdAllocate (fd, offset, len) extends a file. Memory is only reserved when data is written.
func fdAllocate(s *System, _ api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	switch {
	case d != nil && d.isStream():
		return errnoSpipe
	case d == nil, d.tempNode == nil:
		return errnoBadf
	case d.rights&rightAllocate == 0:
		return errnoNotCapable
	case p[2] == 0, p[1] > tempdir.MaxFile, p[2] > tempdir.MaxFile:
		return errnoInval
	}
	return errnoOf(s.tempDir.Resize(d.tempNode, max(d.tempNode.Size(), int64(p[1]+p[2]))))
}

// fdDatasync (fd) only validates fd, because nothing is written to disk.
func fdDatasync(s *System, _ api.Memory, p []uint64) errno {
	return s.checkSyncable(p[0], rightDatasync)
}

// fdSync implements fd_sync(fd).
func fdSync(s *System, _ api.Memory, p []uint64) errno { return s.checkSyncable(p[0], rightSync) }

func (s *System) checkSyncable(fd, right uint64) errno {
	d := s.descriptorAt(fd)
	switch {
	case d == nil:
		return errnoBadf
	case d.isStream():
		return errnoInval // like fsync on a pipe
	case d.rights&right == 0:
		return errnoNotCapable
	}
	return errnoSuccess
}

// fdFilestatSetSize implements fd_filestat_set_size(fd, size).
func fdFilestatSetSize(s *System, _ api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	switch {
	case d != nil && d.isStream():
		return errnoInval
	case d == nil, d.tempNode == nil: // only files in /tmp can be open for writing
		return errnoBadf
	case d.rights&rightSetSize == 0:
		return errnoNotCapable
	case p[1] > math.MaxInt64:
		return errnoInval
	}
	return errnoOf(s.tempDir.Resize(d.tempNode, int64(p[1])))
}

// fdFilestatSetTimes implements fd_filestat_set_times(fd, atime, mtime, flags).
func fdFilestatSetTimes(s *System, _ api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	switch {
	case d == nil:
		return errnoBadf
	case !validTimestampFlags(p[3]):
		return errnoInval
	case d.isStream():
		return errnoNotSup
	case d.rights&rightSetTimes == 0:
		return errnoNotCapable
	case d.tempNode != nil:
		return errnoSuccess // the new times are ignored: timestamps change only when the content does
	}
	return errnoRofs
}

// validTimestampFlags reports whether fstflags specify at most one new value for each timestamp.
func validTimestampFlags(flags uint64) bool {
	const read, readNow, changed, changedNow = 1, 2, 4, 8
	f := uint32(flags)
	return f <= 15 && f&(read|readNow) != read|readNow && f&(changed|changedNow) != changed|changedNow
}
