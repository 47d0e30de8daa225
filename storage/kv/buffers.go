package kv

import (
	"errors"
	"net/http"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/storage/group"
)

// These are the numbers of times that a value is in memory at the peak of a call.
const (
	readCopies  = 2 // in SQLite and in the response
	writeCopies = 4 // in the request, the command, the log and SQLite
)

// errNoRoom ends an attempt at a read whose result does not fit into the node's budget yet.
var errNoRoom = errors.New("no memory is reserved for the result")

// resultRoom is the memory that a read has reserved. A nil resultRoom fits everything.
type resultRoom struct {
	lease            *buffers.Lease
	reserved, wanted int
}

// fit reserves memory for a result, or returns errNoRoom.
func (m *resultRoom) fit(bytes int) error {
	if m == nil || bytes <= max(m.reserved, buffers.FreeBytes) {
		return nil
	}
	if !m.lease.TryGrow((bytes - m.reserved) * readCopies) {
		m.wanted = bytes
		return errNoRoom
	}

	m.reserved = bytes
	return nil
}

// readWithinBudget repeats a read until its result fits. It waits between the attempts, when it holds neither a
// transaction nor a result.
func readWithinBudget(r *http.Request, read func(*resultRoom) (*http.Response, error)) (*http.Response, error) {
	room := &resultRoom{lease: buffers.From(r.Context())}
	for {
		resp, err := read(room)
		if err == nil { // the size of a listing, or of a value in NATS, is known only now
			err = room.fit(int(resp.ContentLength))
		}
		if !errors.Is(err, errNoRoom) {
			return resp, err
		}

		if err := room.lease.Grow(r.Context(), (room.wanted-room.reserved)*readCopies); err != nil {
			return nil, group.BufferError(err)
		}
		room.reserved = room.wanted
	}
}
