package group

import (
	"io"
	"math"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/perigee-edge/perigee/storage/store"
)

// RoomClaim is the disk space that an incoming copy of a database has yet to use. Without claims, copies that fit one by one
// would fill the disk together, as when a node joins.
type RoomClaim struct {
	claims *roomClaims
	left   int64 // guarded by claims.mu
}

// roomClaims is the sum of a node's claims.
type roomClaims struct {
	mu    sync.Mutex // serializes the changes of bytes
	bytes atomic.Int64
}

// ClaimRoom returns a NoRoom unless a copy of some size fits on this node. The size is 0 if it is unknown. The caller
// releases the claim.
func (s *Service) ClaimRoom(size int64) (*RoomClaim, error) {
	need := store.RoomToLoad(size)
	s.makeRoom(need)

	s.claims.mu.Lock()
	defer s.claims.mu.Unlock()
	if room := s.unclaimedRoom(); room < need {
		return nil, NoRoom{Node: s.cfg.Self.ID, Need: need, Room: room}
	}
	s.claims.bytes.Add(need)
	return &RoomClaim{claims: &s.claims, left: need}, nil
}

// ClaimRoomFor is ClaimRoom for the parameter size of a request.
func (s *Service) ClaimRoomFor(r *http.Request) (*RoomClaim, error) {
	const sizeBits = 60 // keeps the sums from overflowing
	text := r.URL.Query().Get("size")
	size, err := strconv.ParseUint(text, 10, sizeBits)
	if err != nil && text != "" {
		return nil, Errorf(http.StatusBadRequest, "invalid parameter size=%.40q: expected a number of bytes", text)
	}
	return s.ClaimRoom(int64(size))
}

// Use notes that some bytes have arrived. The disk's free space accounts for them from now on.
func (c *RoomClaim) Use(bytes int64) {
	c.claims.mu.Lock()
	defer c.claims.mu.Unlock()
	bytes = min(bytes, c.left)
	c.left -= bytes
	c.claims.bytes.Add(-bytes)
}

// Release ends the claim.
func (c *RoomClaim) Release() { c.Use(math.MaxInt64) }

// Reader returns a reader that calls Use for the bytes of r.
func (c *RoomClaim) Reader(r io.Reader) io.Reader { return claimedReader{r, c} }

type claimedReader struct {
	io.Reader
	claim *RoomClaim
}

func (r claimedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.claim.Use(int64(n))
	return n, err
}
