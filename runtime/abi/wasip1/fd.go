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

// The fdflags.
const (
	flagAppend = 1 << iota
	flagDsync
	flagNonblock
	flagRsync
	flagSync

	flagsAll = flagSync<<1 - 1
)

// fdClose implements fd_close(fd).
func fdClose(s *System, _ api.Memory, p []uint64) errno {
	if s.at(p[0]) == nil {
		return badf
	}
	s.release(uint32(p[0]))
	return success
}

// fdRenumber (from, to) closes to and moves from to that number. It rejects "/", which C libraries track by number, and
// sockets, whose numbers are never reused.
func fdRenumber(s *System, _ api.Memory, p []uint64) errno {
	from, to := s.at(p[0]), s.at(p[1])
	switch {
	case from == nil, to == nil:
		return badf
	case from.preopen, to.preopen, from.kind == tcp, to.kind == tcp:
		return notsup
	case from == to:
		return success
	}
	s.release(uint32(p[1]))
	s.fds[uint32(p[1])], s.fds[uint32(p[0])] = from, nil
	return success
}

// fdPrestatGet (fd, result) lets a program discover its preopened directories.
func fdPrestatGet(s *System, m api.Memory, p []uint64) errno {
	if d := s.at(p[0]); d == nil || !d.preopen {
		return badf
	}
	b, ok := m.Read(uint32(p[1]), prestatSize)
	if !ok {
		return fault
	}
	clear(b)
	le.PutUint32(b[4:], uint32(len(rootName)))
	return success
}

const rootName = "/"

// fdPrestatDirName implements fd_prestat_dir_name(fd, path, len).
func fdPrestatDirName(s *System, m api.Memory, p []uint64) errno {
	if d := s.at(p[0]); d == nil || !d.preopen {
		return badf
	}
	if uint32(p[2]) < uint32(len(rootName)) {
		return nametoolong
	}
	b, ok := m.Read(uint32(p[1]), uint32(len(rootName)))
	if !ok {
		return fault
	}
	copy(b, rootName)
	return success
}

// fdFdstatGet implements fd_fdstat_get(fd, result).
func fdFdstatGet(s *System, m api.Memory, p []uint64) errno {
	d := s.at(p[0])
	if d == nil {
		return badf
	}
	b, ok := m.Read(uint32(p[1]), fdstatSize)
	if !ok {
		return fault
	}
	clear(b)
	switch d.kind {
	case file:
		b[0] = typeRegular
	case directory:
		b[0] = typeDirectory
	case tcp:
		b[0] = typeSocket
	}
	le.PutUint16(b[2:], d.flags)
	le.PutUint64(b[8:], d.rights)
	le.PutUint64(b[16:], d.inheriting)
	return success
}

// fdFdstatSetFlags (fd, flags) sets descriptor flags. Go's runtime makes the standard streams nonblocking at startup.
// This succeeds but has no effect, and reads still block.
func fdFdstatSetFlags(s *System, _ api.Memory, p []uint64) errno {
	d, e := s.need(p[0], rightSetFlags)
	flags := uint32(p[1])
	switch {
	case e != success:
		return e
	case flags&^flagsAll != 0:
		return inval
	case d.kind == tcp:
		d.flags = uint16(flags & flagNonblock)
		return success
	case d.stream():
		return success
	case flags&^(flagAppend|flagNonblock) != uint32(d.flags)&^(flagAppend|flagNonblock):
		return notsup // like fcntl, this cannot change the sync flags
	}
	d.flags = uint16(flags)
	return success
}

// fdFdstatSetRights (fd, base, inheriting) can only take rights away.
func fdFdstatSetRights(s *System, _ api.Memory, p []uint64) errno {
	d := s.at(p[0])
	switch {
	case d == nil:
		return badf
	case p[1]&^d.rights != 0, p[2]&^d.inheriting != 0:
		return notcapable
	}
	d.rights, d.inheriting = p[1], p[2]
	return success
}

// fdFilestatGet implements fd_filestat_get(fd, result).
func fdFilestatGet(s *System, m api.Memory, p []uint64) errno {
	d, e := s.need(p[0], rightStat)
	if e != success {
		return e
	}
	b, ok := m.Read(uint32(p[1]), filestatSize)
	if !ok {
		return fault
	}
	info := d.info
	switch {
	case d.stream():
		clear(b)
		le.PutUint64(b[8:], uint64(d.kind))
		if d.kind == tcp {
			b[16] = typeSocket
		}
		le.PutUint64(b[24:], 1)
		return success
	case info == nil: // the directory "/"
		if info, e = s.stat(d.path); e != success {
			return e
		}
	}
	putFilestat(b, d.path, info)
	return success
}

// fdSeek implements fd_seek(fd, delta, whence, result).
func fdSeek(s *System, m api.Memory, p []uint64) errno {
	const set, current, end = 0, 1, 2
	delta, whence := int64(p[1]), uint32(p[2])
	d := s.at(p[0])
	switch {
	case d == nil:
		return badf
	case d.kind == directory && delta == 0 && (whence == set || whence == current): // a rewind
		return putOffset(m, p[3], 0)
	case d.kind == directory:
		return inval
	case !d.seekable():
		return spipe
	case d.rights&rightSeek == 0 && (d.rights&rightTell == 0 || delta != 0 || whence != current):
		return notcapable
	}
	var base int64
	switch whence {
	case set:
	case current:
		base = d.offset
	case end:
		base = d.info.Size()
	default:
		return inval
	}
	if base+delta < 0 { // also catches overflow
		return inval
	}
	if e := putOffset(m, p[3], base+delta); e != success {
		return e
	}
	d.offset = base + delta
	return success
}

// fdTell implements fd_tell(fd, result).
func fdTell(s *System, m api.Memory, p []uint64) errno {
	d := s.at(p[0])
	switch {
	case d == nil:
		return badf
	case d.kind == directory:
		return putOffset(m, p[1], 0)
	case !d.seekable():
		return spipe
	case d.rights&(rightTell|rightSeek) == 0:
		return notcapable
	}
	return putOffset(m, p[1], d.offset)
}

func putOffset(m api.Memory, ptr uint64, offset int64) errno {
	if !m.WriteUint64Le(uint32(ptr), uint64(offset)) {
		return fault
	}
	return success
}

// fdAdvise (fd, offset, len, advice) validates its arguments and ignores the advice.
func fdAdvise(s *System, _ api.Memory, p []uint64) errno {
	const last = 5 // noreuse
	d := s.at(p[0])
	switch {
	case d == nil, d.kind == directory:
		return badf
	case d.stream():
		return spipe
	case d.rights&rightAdvise == 0:
		return notcapable
	case uint32(p[3]) > last, p[1] > math.MaxInt64, p[2] > math.MaxInt64-p[1]:
		return inval
	}
	return success
}

// fdAllocate (fd, offset, len) extends a file. Memory is only reserved when data is written.
func fdAllocate(s *System, _ api.Memory, p []uint64) errno {
	d := s.at(p[0])
	switch {
	case d != nil && d.stream():
		return spipe
	case d == nil, d.temp == nil:
		return badf
	case d.rights&rightAllocate == 0:
		return notcapable
	case p[2] == 0, p[1] > tempdir.MaxFile, p[2] > tempdir.MaxFile:
		return inval
	}
	return errnoOf(s.temp.Resize(d.temp, max(d.temp.Size(), int64(p[1]+p[2]))))
}

// fdDatasync (fd) only validates fd, because nothing is written to disk.
func fdDatasync(s *System, _ api.Memory, p []uint64) errno { return s.sync(p[0], rightDatasync) }

// fdSync implements fd_sync(fd).
func fdSync(s *System, _ api.Memory, p []uint64) errno { return s.sync(p[0], rightSync) }

func (s *System) sync(fd, right uint64) errno {
	d := s.at(fd)
	switch {
	case d == nil:
		return badf
	case d.stream():
		return inval // as fsync of a pipe
	case d.rights&right == 0:
		return notcapable
	}
	return success
}

// fdFilestatSetSize implements fd_filestat_set_size(fd, size).
func fdFilestatSetSize(s *System, _ api.Memory, p []uint64) errno {
	d := s.at(p[0])
	switch {
	case d != nil && d.stream():
		return inval
	case d == nil, d.temp == nil: // it can't be open for writing
		return badf
	case d.rights&rightSetSize == 0:
		return notcapable
	case p[1] > math.MaxInt64:
		return inval
	}
	return errnoOf(s.temp.Resize(d.temp, int64(p[1])))
}

// fdFilestatSetTimes implements fd_filestat_set_times(fd, atime, mtime, flags).
func fdFilestatSetTimes(s *System, _ api.Memory, p []uint64) errno {
	d := s.at(p[0])
	switch {
	case d == nil:
		return badf
	case !validTimes(p[3]):
		return inval
	case d.stream():
		return notsup
	case d.rights&rightSetTimes == 0:
		return notcapable
	case d.temp != nil:
		return success // ignored: timestamps follow content changes
	}
	return rofs
}

// validTimes reports whether fstflags specify at most one new value for each timestamp.
func validTimes(flags uint64) bool {
	const read, readNow, changed, changedNow = 1, 2, 4, 8
	f := uint32(flags)
	return f <= 15 && f&(read|readNow) != read|readNow && f&(changed|changedNow) != changed|changedNow
}
