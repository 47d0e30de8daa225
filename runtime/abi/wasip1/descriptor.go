package wasip1

import (
	"hash/fnv"
	"io"
	"io/fs"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
)

type descriptorKind uint8

const (
	kindClosed descriptorKind = iota
	kindStdin
	kindStdout
	kindStderr
	kindFile
	kindDirectory
	kindTCP
	kindClient  // see clientFD
	kindRequest // see Config.Requests
)

// descriptor is an entry in the file descriptor table. It tracks its own offset instead of relying on the position of
// the underlying file.
type descriptor struct {
	kind             descriptorKind
	preopen          bool
	flags            uint16 // fdflags
	rights           uint64
	inheritingRights uint64

	path              string // path in fs.FS form
	file              fs.File
	info              fs.FileInfo
	tempNode          *tempdir.Node // set for writable files in /tmp
	offset            int64         // offset of the next fd_read
	underlyingFilePos int64         // position of the underlying file, if it lacks ReadAt

	socket *tcp.Socket // a TCP connection
}

func (d *descriptor) isStream() bool {
	return d.kind == kindStdin || d.kind == kindStdout || d.kind == kindStderr || d.kind == kindTCP
}

// seekable reports whether a file supports random access.
func (d *descriptor) seekable() bool {
	_, at := d.file.(io.ReaderAt)
	_, seek := d.file.(io.Seeker)
	return d.kind == kindFile && (at || seek)
}

// readAt performs a single read at offset, which may be short.
func (d *descriptor) readAt(b []byte, offset int64) (int, errno) {
	if offset >= d.info.Size() {
		return 0, errnoSuccess
	}
	var n int
	var err error
	switch f := d.file.(type) {
	case io.ReaderAt:
		n, err = f.ReadAt(b, offset)
	case io.ReadSeeker:
		if d.underlyingFilePos != offset {
			if d.underlyingFilePos, err = f.Seek(offset, io.SeekStart); err != nil {
				return 0, errnoOf(err)
			}
		}
		n, err = f.Read(b)
		d.underlyingFilePos += int64(n)
	default:
		if d.underlyingFilePos != offset {
			return 0, errnoSpipe
		}
		n, err = f.Read(b)
		d.underlyingFilePos += int64(n)
	}
	if n > 0 || err == io.EOF {
		return n, errnoSuccess
	}
	return 0, errnoOf(err)
}

// descriptorAt returns the descriptor for fd, or nil.
func (s *System) descriptorAt(fd uint64) *descriptor {
	if n := uint64(uint32(fd)); n < uint64(len(s.fds)) {
		return s.fds[n]
	}
	if uint32(fd) == clientFD && s.clientGone() != nil {
		return &descriptor{kind: kindClient, rights: rightRead | rightPoll, flags: flagNonblock}
	}
	if r := s.config.Requests; r != nil {
		if _, exists := r.Poll(uint32(fd), false); exists {
			return &descriptor{kind: kindRequest, rights: rightPoll, flags: flagNonblock}
		}
	}
	return s.sockets[uint32(fd)]
}

// descriptorWithRights returns the descriptor for fd if it has all the given rights.
func (s *System) descriptorWithRights(fd, rights uint64) (*descriptor, errno) {
	d := s.descriptorAt(fd)
	switch {
	case d == nil:
		return nil, errnoBadf
	case d.rights&rights != rights:
		return nil, errnoNotCapable
	}
	return d, errnoSuccess
}

// lowestFreeFD returns the lowest unused descriptor number.
func (s *System) lowestFreeFD() (_ int, e errno) {
	if s.onOpen != nil {
		defer func() { s.onOpen(e == errnoMfile) }()
	}

	for i, d := range s.fds {
		if d == nil {
			return i, errnoSuccess
		}
	}
	if len(s.fds) >= s.config.MaxOpens {
		return 0, errnoMfile
	}
	s.fds = append(s.fds, nil)
	return len(s.fds) - 1, errnoSuccess
}

func (s *System) closeFD(fd uint32) {
	if d := s.sockets[fd]; d != nil {
		d.socket.Close()
		delete(s.sockets, fd)
		return
	}
	if f := s.fds[fd].file; f != nil {
		_ = f.Close() // there are no writes to flush
	}
	if n := s.fds[fd].tempNode; n != nil {
		s.tempDir.Close(n)
	}
	s.fds[fd] = nil
}

// The types of files.
const (
	typeUnknown   = 0
	typeDirectory = 3
	typeRegular   = 4
	typeSocket    = 6 // stream socket
	typeSymlink   = 7
)

func fileTypeOf(mode fs.FileMode) byte {
	switch mode.Type() {
	case 0:
		return typeRegular
	case fs.ModeDir:
		return typeDirectory
	case fs.ModeSymlink:
		return typeSymlink
	}
	return typeUnknown
}

// inodeForPath derives an inode number from a path, so that it is stable across nodes, requests and system calls.
func inodeForPath(path string) uint64 {
	h := fnv.New64a()
	_, _ = io.WriteString(h, path)
	return h.Sum64() | 1 // 0 would mark a deleted entry
}

// deviceID is the device ID of all files.
const deviceID = 1

// putFilestat writes a filestat record.
func putFilestat(b []byte, path string, info fs.FileInfo) {
	clear(b)
	littleEndian.PutUint64(b, deviceID)
	littleEndian.PutUint64(b[8:], inodeForPath(path))
	b[16] = fileTypeOf(info.Mode())
	littleEndian.PutUint64(b[24:], 1) // link count
	littleEndian.PutUint64(b[32:], uint64(info.Size()))
	var t uint64
	if m := info.ModTime(); m.After(time.Unix(0, 0)) {
		t = uint64(m.UnixNano())
	}
	for _, at := range []int{40, 48, 56} { // atime, mtime, ctime
		littleEndian.PutUint64(b[at:], t)
	}
}
