package sqlrun

import (
	"context"
	"errors"
	"io"
	"reflect"
	"sync"
	"time"
	"unsafe"

	"github.com/ncruces/go-sqlite3"
)

// SQLite checks for an interrupt only between its instructions, and a single instr() or ltrim() can take minutes. Such a
// statement is stopped by making the connection's memory inaccessible: its next access faults, which guarded recovers.
// The library has no interface for that memory, so this file uses reflection. TestHardStop fails if the layout changes.

// hardStopDelay gives an ordinary interrupt time to work.
const hardStopDelay = 50 * time.Millisecond

// memory is the linear memory of a SQLite connection.
type memory struct {
	owner    io.Closer // unmaps it and closes the files, without running any of SQLite's code
	buffer   *[]byte   // only the connection's goroutine may read it
	maxPages *int64
	mapping  []byte // all of its address space
}

const memoryPageBytes = 64 << 10

func memoryOf(c *sqlite3.Conn) (m memory, err error) {
	defer func() {
		if recover() != nil {
			err = errors.New("unsupported version of go-sqlite3")
		}
	}()
	field := reflect.ValueOf(c).Elem().FieldByName("wrp")
	wrapper := reflect.NewAt(field.Type(), unsafe.Pointer(field.UnsafeAddr())).Elem()
	fields := wrapper.Elem().FieldByName("Memory").Elem()
	m.owner = wrapper.Interface().(io.Closer)
	m.buffer, m.maxPages = fields.FieldByName("Buf").Addr().Interface().(*[]byte), fields.FieldByName("Max").Addr().Interface().(*int64)
	m.mapping = (*m.buffer)[:cap(*m.buffer)]
	return m, nil
}

func (m *memory) size() int64 {
	if m.buffer == nil {
		return 0
	}
	return int64(len(*m.buffer))
}

func (m *memory) limit() int64 {
	if m.maxPages == nil {
		return 0
	}
	return *m.maxPages * memoryPageBytes
}

func (m *memory) setLimit(bytes int64) { *m.maxPages = bytes / memoryPageBytes }

// armHardStop makes the memory inaccessible shortly after ctx is done. disarm reports whether that has happened, in which
// case the connection can only be closed.
func (m *memory) armHardStop(ctx context.Context) (disarm func() (stopped bool)) {
	var mu sync.Mutex // keeps the address from being unmapped and reused during the system call
	armed, stopped := true, false
	cancel := context.AfterFunc(ctx, func() {
		time.Sleep(hardStopDelay)
		mu.Lock()
		defer mu.Unlock()
		stopped = armed && revokeAccess(m.mapping) == nil
	})
	return func() bool {
		cancel()
		mu.Lock()
		defer mu.Unlock()
		armed = false
		return stopped
	}
}
