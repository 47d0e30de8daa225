package wasip1

import (
	"errors"
	"io"
	"math"

	"github.com/tetratelabs/wazero/api"
)

// Limits of a single read or write. Larger transfers are short, as POSIX allows.
const (
	maxIovecs        = 1024 // IOV_MAX of Linux
	maxTransferBytes = 1 << 20
	iovecSize        = 8
)

// iovecs is a list of buffers in a guest's memory.
type iovecs struct {
	m              api.Memory
	list           []byte
	remainingBytes int // bytes remaining of maxTransferBytes
}

// parseIovecs validates the iovec list and result pointer of a read or write.
func parseIovecs(m api.Memory, ptr, count, result uint64) (iovecs, errno) {
	if uint32(count) > maxIovecs {
		return iovecs{}, errnoInval
	}
	list, ok := m.Read(uint32(ptr), uint32(count)*iovecSize)
	if !ok || !m.WriteUint32Le(uint32(result), 0) {
		return iovecs{}, errnoFault
	}
	return iovecs{m: m, list: list, remainingBytes: maxTransferBytes}, errnoSuccess
}

// next returns the next buffer that is not empty; nil at the end.
func (v *iovecs) next() ([]byte, errno) {
	for len(v.list) > 0 && v.remainingBytes > 0 {
		ptr, n := littleEndian.Uint32(v.list), littleEndian.Uint32(v.list[4:])
		v.list = v.list[iovecSize:]
		b, ok := v.m.Read(ptr, n)
		if !ok {
			return nil, errnoFault
		}
		if len(b) > 0 {
			b = b[:min(len(b), v.remainingBytes)]
			v.remainingBytes -= len(b)
			return b, errnoSuccess
		}
	}
	return nil, errnoSuccess
}

// fdWrite implements fd_write(fd, iovs, count, result).
func fdWrite(s *System, m api.Memory, p []uint64) errno {
	if uint32(p[0]) == callFD && s.calls != nil {
		return s.transferCall(m, p, s.calls.Write)
	}

	var to io.Writer
	switch d := s.descriptorAt(p[0]); {
	case d == nil, d.rights&rightWrite == 0:
		return errnoBadf
	case d.tempNode != nil:
		if d.flags&flagAppend != 0 {
			d.offset = d.tempNode.Size()
		}
		n, e := s.writeTempFile(d, m, p[1], p[2], p[3], d.offset)
		d.offset += n
		return e
	case d.kind == kindTCP:
		return s.socketWrite(d, m, p[1], p[2], p[3])
	case d.kind == kindStdout:
		to = s.config.Stdout
	default:
		to = s.config.Stderr
	}
	return s.writeOutput(to, m, p[1], p[2], p[3])
}

// writeOutput is fdWrite for standard output and standard error. A nil writer discards the data.
func (s *System) writeOutput(to io.Writer, m api.Memory, iovs, count, result uint64) errno {
	v, e := parseIovecs(m, iovs, count, result)
	if e != errnoSuccess {
		return e
	}

	written := 0
	for {
		b, e := v.next()
		if e != errnoSuccess {
			return e
		}
		if b == nil {
			break
		}
		if to != nil {
			if _, err := to.Write(b); err != nil {
				return errnoIO
			}
		}
		written += len(b)
		s.config.Charge(len(b))
	}

	m.WriteUint32Le(uint32(result), uint32(written))
	return errnoSuccess
}

// writeTempFile writes buffers to a file of /tmp.
func (s *System) writeTempFile(d *descriptor, m api.Memory, iovs, count, result uint64, offset int64) (written int64, e errno) {
	v, e := parseIovecs(m, iovs, count, result)
	for e == errnoSuccess {
		var b []byte
		if b, e = v.next(); e != errnoSuccess || b == nil {
			break
		}
		n, failed := s.tempDir.Write(d.tempNode, b, offset+written)
		written += int64(n)
		s.config.Charge(n)
		if n < len(b) {
			if written == 0 {
				e = errnoOf(failed)
			}
			break
		}
	}
	if e == errnoSuccess {
		m.WriteUint32Le(uint32(result), uint32(written))
	}
	return written, e
}

// fdPwrite implements fd_pwrite(fd, iovs, count, offset, result).
func fdPwrite(s *System, m api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	switch {
	case d == nil, d.rights&rightWrite == 0:
		return errnoBadf
	case d.tempNode == nil:
		return errnoSpipe
	case d.rights&rightSeek == 0:
		return errnoNotCapable
	case p[3] > math.MaxInt64:
		return errnoInval
	}
	_, e := s.writeTempFile(d, m, p[1], p[2], p[4], int64(p[3]))
	return e
}

// fdRead implements fd_read(fd, iovs, count, result).
func fdRead(s *System, m api.Memory, p []uint64) errno {
	if uint32(p[0]) == callFD && s.calls != nil {
		return s.transferCall(m, p, s.calls.Read)
	}
	d := s.descriptorAt(p[0])
	switch {
	case d == nil, d.rights&rightRead == 0:
		return errnoBadf
	case d.kind == kindStdin:
		return s.readStdin(m, p)
	case d.kind == kindClient:
		return s.readClient(m, p)
	case d.kind == kindTCP:
		return s.socketRead(d, m, p[1], p[2], p[3])
	}
	n, e := d.readVectors(m, p[1], p[2], p[3], d.offset)
	d.offset += n
	s.config.Charge(int(n))
	return e
}

// fdPread implements fd_pread(fd, iovs, count, offset, result).
func fdPread(s *System, m api.Memory, p []uint64) errno {
	d := s.descriptorAt(p[0])
	switch {
	case d == nil, d.rights&rightRead == 0:
		return errnoBadf
	case d.isStream():
		return errnoSpipe
	case d.rights&rightSeek == 0:
		return errnoNotCapable
	case p[3] > math.MaxInt64:
		return errnoInval
	}
	n, e := d.readVectors(m, p[1], p[2], p[4], int64(p[3]))
	s.config.Charge(int(n))
	return e
}

// readVectors reads from a file until the buffers are full or the file is at its end.
func (d *descriptor) readVectors(m api.Memory, iovs, count, result uint64, offset int64) (int64, errno) {
	v, e := parseIovecs(m, iovs, count, result)
	if e != errnoSuccess {
		return 0, e
	}
	read := 0
	for {
		b, e := v.next()
		if e != errnoSuccess {
			return 0, e
		}
		if b == nil || int64(read) > math.MaxInt64-offset {
			break
		}
		n, e := d.readAt(b, offset+int64(read))
		if e != errnoSuccess && read == 0 {
			return 0, e
		}
		read += n
		if n < len(b) {
			break
		}
	}
	m.WriteUint32Le(uint32(result), uint32(read))
	return int64(read), errnoSuccess
}

// maxEmptyStdinReads is the number of consecutive zero-byte reads after which reading standard input fails.
const maxEmptyStdinReads = 100

// readStdin reads into the first buffer only, because filling the others could block.
func (s *System) readStdin(m api.Memory, p []uint64) errno {
	v, e := parseIovecs(m, p[1], p[2], p[3])
	if e != errnoSuccess {
		return e
	}
	b, e := v.next()
	if e != errnoSuccess || b == nil || s.config.Stdin == nil {
		return e
	}
	for range maxEmptyStdinReads {
		n, err := s.config.Stdin.Read(b)
		switch {
		case n > 0:
			m.WriteUint32Le(uint32(p[3]), uint32(n))
			s.config.Charge(n)
			return errnoSuccess
		case errors.Is(err, io.EOF):
			return errnoSuccess
		case err != nil:
			return errnoIO
		}
	}
	return errnoIO
}
