package wasip1

import (
	"errors"
	"io"
	"math"

	"github.com/tetratelabs/wazero/api"
)

// Limits of a single read or write. Larger transfers are short, as POSIX allows.
const (
	maxIovecs   = 1024 // IOV_MAX of Linux
	maxTransfer = 1 << 20
	iovecSize   = 8
)

// iovecs is a list of buffers in a guest's memory.
type iovecs struct {
	m    api.Memory
	list []byte
	left int // bytes remaining of maxTransfer
}

// vectors validates the iovec list and result pointer of a read or write.
func vectors(m api.Memory, ptr, count, result uint64) (iovecs, errno) {
	if uint32(count) > maxIovecs {
		return iovecs{}, inval
	}
	list, ok := m.Read(uint32(ptr), uint32(count)*iovecSize)
	if !ok || !m.WriteUint32Le(uint32(result), 0) {
		return iovecs{}, fault
	}
	return iovecs{m: m, list: list, left: maxTransfer}, success
}

// next returns the next buffer that is not empty; nil at the end.
func (v *iovecs) next() ([]byte, errno) {
	for len(v.list) > 0 && v.left > 0 {
		ptr, n := le.Uint32(v.list), le.Uint32(v.list[4:])
		v.list = v.list[iovecSize:]
		b, ok := v.m.Read(ptr, n)
		if !ok {
			return nil, fault
		}
		if len(b) > 0 {
			b = b[:min(len(b), v.left)]
			v.left -= len(b)
			return b, success
		}
	}
	return nil, success
}

// fdWrite implements fd_write(fd, iovs, count, result).
func fdWrite(s *System, m api.Memory, p []uint64) errno {
	var to io.Writer
	switch d := s.at(p[0]); {
	case d == nil, d.rights&rightWrite == 0:
		return badf
	case d.temp != nil:
		if d.flags&flagAppend != 0 {
			d.offset = d.temp.Size()
		}
		n, e := s.writeTemp(d, m, p[1], p[2], p[3], d.offset)
		d.offset += n
		return e
	case d.kind == tcp:
		return s.send(d, m, p[1], p[2], p[3])
	case d.kind == stdout:
		to = s.config.Stdout
	default:
		to = s.config.Stderr
	}
	v, e := vectors(m, p[1], p[2], p[3])
	if e != success {
		return e
	}
	written := 0
	for {
		b, e := v.next()
		if e != success {
			return e
		}
		if b == nil {
			break
		}
		if to != nil {
			if _, err := to.Write(b); err != nil {
				return ioError
			}
		}
		written += len(b)
		s.config.Charge(len(b))
	}
	m.WriteUint32Le(uint32(p[3]), uint32(written))
	return success
}

// writeTemp writes buffers to a file of /tmp.
func (s *System) writeTemp(d *descriptor, m api.Memory, iovs, count, result uint64, offset int64) (written int64, e errno) {
	v, e := vectors(m, iovs, count, result)
	for e == success {
		var b []byte
		if b, e = v.next(); e != success || b == nil {
			break
		}
		n, failed := s.temp.Write(d.temp, b, offset+written)
		written += int64(n)
		s.config.Charge(n)
		if n < len(b) {
			if written == 0 {
				e = errnoOf(failed)
			}
			break
		}
	}
	if e == success {
		m.WriteUint32Le(uint32(result), uint32(written))
	}
	return written, e
}

// fdPwrite implements fd_pwrite(fd, iovs, count, offset, result).
func fdPwrite(s *System, m api.Memory, p []uint64) errno {
	d := s.at(p[0])
	switch {
	case d == nil, d.rights&rightWrite == 0:
		return badf
	case d.temp == nil:
		return spipe
	case d.rights&rightSeek == 0:
		return notcapable
	case p[3] > math.MaxInt64:
		return inval
	}
	_, e := s.writeTemp(d, m, p[1], p[2], p[4], int64(p[3]))
	return e
}

// fdRead implements fd_read(fd, iovs, count, result).
func fdRead(s *System, m api.Memory, p []uint64) errno {
	d := s.at(p[0])
	switch {
	case d == nil, d.rights&rightRead == 0:
		return badf
	case d.kind == stdin:
		return s.readStdin(m, p)
	case d.kind == tcp:
		return s.receive(d, m, p[1], p[2], p[3])
	}
	n, e := d.readVectors(m, p[1], p[2], p[3], d.offset)
	d.offset += n
	s.config.Charge(int(n))
	return e
}

// fdPread implements fd_pread(fd, iovs, count, offset, result).
func fdPread(s *System, m api.Memory, p []uint64) errno {
	d := s.at(p[0])
	switch {
	case d == nil, d.rights&rightRead == 0:
		return badf
	case d.stream():
		return spipe
	case d.rights&rightSeek == 0:
		return notcapable
	case p[3] > math.MaxInt64:
		return inval
	}
	n, e := d.readVectors(m, p[1], p[2], p[4], int64(p[3]))
	s.config.Charge(int(n))
	return e
}

// readVectors reads from a file until the buffers are full or the file is at its end.
func (d *descriptor) readVectors(m api.Memory, iovs, count, result uint64, offset int64) (int64, errno) {
	v, e := vectors(m, iovs, count, result)
	if e != success {
		return 0, e
	}
	read := 0
	for {
		b, e := v.next()
		if e != success {
			return 0, e
		}
		if b == nil || int64(read) > math.MaxInt64-offset {
			break
		}
		n, e := d.readAt(b, offset+int64(read))
		if e != success && read == 0 {
			return 0, e
		}
		read += n
		if n < len(b) {
			break
		}
	}
	m.WriteUint32Le(uint32(result), uint32(read))
	return int64(read), success
}

// emptyReads is how often a reader may return nothing before that is an error.
const emptyReads = 100

// readStdin reads into the first buffer only, because filling the others could block.
func (s *System) readStdin(m api.Memory, p []uint64) errno {
	v, e := vectors(m, p[1], p[2], p[3])
	if e != success {
		return e
	}
	b, e := v.next()
	if e != success || b == nil || s.config.Stdin == nil {
		return e
	}
	for range emptyReads {
		n, err := s.config.Stdin.Read(b)
		switch {
		case n > 0:
			m.WriteUint32Le(uint32(p[3]), uint32(n))
			s.config.Charge(n)
			return success
		case errors.Is(err, io.EOF):
			return success
		case err != nil:
			return ioError
		}
	}
	return ioError
}
