package group

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
)

const (
	// roomTimeout is short, because the caller of CheckRoom holds a write lock.
	roomTimeout = 2 * time.Second
	// smallWriteBytes is the size up to which the reserve of the other members is enough, so that they are not asked.
	smallWriteBytes = 4 << 20
)

// NoRoom is the error for a transfer that does not fit on a node's disk. It is part of a Report.
type NoRoom struct {
	Node perigee.NodeID `json:"node"`
	Need int64          `json:"need"` // in bytes
	Room int64          `json:"room"` // the free bytes beyond the reserve
}

func (e NoRoom) Error() string {
	return fmt.Sprintf("it needs up to %d MiB, but the disk of %s has room for %d MiB", (e.Need-1)>>20+1, e.Node, e.Room>>20)
}

// CheckRoom returns an error if a write of some size would fill the disk of a member. It skips members that do not answer.
func (s *Service) CheckRoom(status replica.Status, size int64) error {
	if lacking := s.membersWithoutRoom(status, size); len(lacking) > 0 {
		return lacking[0]
	}
	return nil
}

func (s *Service) membersWithoutRoom(status replica.Status, size int64) []NoRoom {
	lacking := make([]NoRoom, len(status.Members))
	var asking sync.WaitGroup
	for i, m := range status.Members {
		if m.SilentSince.IsZero() { // otherwise each large write would wait for roomTimeout
			asking.Go(func() { lacking[i], _ = s.lacksRoom(context.Background(), m.Node, size) })
		}
	}
	asking.Wait()
	return slices.DeleteFunc(lacking, func(e NoRoom) bool { return e.Node == "" })
}

// lacksRoom reports whether a node is known to have no room for some bytes, even without its optional copies.
func (s *Service) lacksRoom(ctx context.Context, id perigee.NodeID, size int64) (NoRoom, bool) {
	if id != s.cfg.Self.ID && size <= smallWriteBytes {
		return NoRoom{}, false
	}
	if room, err := s.makeRoomOn(ctx, id, size); err == nil && room < size {
		return NoRoom{Node: id, Need: size, Room: room}, true
	}
	return NoRoom{}, false
}

// RoomOn returns the bytes that a node can take before its disk is full, once its running transfers have finished.
func (s *Service) RoomOn(ctx context.Context, id perigee.NodeID) (room int64, err error) {
	return s.makeRoomOn(ctx, id, 0)
}

// makeRoomOn is RoomOn after the node has made room for some bytes.
func (s *Service) makeRoomOn(ctx context.Context, id perigee.NodeID, need int64) (room int64, err error) {
	if id == s.cfg.Self.ID {
		return s.makeRoom(need), nil
	}

	ctx, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	body, err := RequestFromPeer(ctx, s.cfg.Control(id), http.MethodGet, "/state/room?need="+strconv.FormatInt(need, 10), http.NoBody)
	if err == nil {
		err = json.Unmarshal(body, &room)
	}
	return room, err
}

// makeRoom returns this node's room, after its optional copies have given way to some bytes that would not fit.
func (s *Service) makeRoom(need int64) int64 {
	room := s.unclaimedRoom()
	if room >= need || s.cfg.GiveWay == nil {
		return room
	}
	s.cfg.GiveWay(need - room)
	return s.unclaimedRoom()
}

func (s *Service) unclaimedRoom() int64 { return max(0, s.room()-s.claims.bytes.Load()) }

func (s *Service) room() int64 {
	if s.cfg.Room == nil {
		return math.MaxInt64
	}
	return s.cfg.Room()
}

// CheckSpare returns an error while this node's disk has no room for copies that are not essential.
func (s *Service) CheckSpare() error {
	if err := s.cfg.Full(); err != nil || s.cfg.Spare == nil {
		return err
	}
	return s.cfg.Spare()
}

// NeedsSpaceOf reports whether this node's disk is full, or is almost full and would gain noticeably from some bytes.
func (s *Service) NeedsSpaceOf(bytes int64) bool {
	return s.cfg.Full() != nil || (s.CheckSpare() != nil && bytes > s.room()/8)
}

// NeedsSpaceAtOnce reports whether this node's disk is full, or could not take as many bytes again.
func (s *Service) NeedsSpaceAtOnce(bytes int64) bool {
	return s.cfg.Full() != nil || bytes > s.room()
}

func (s *Service) serveRoom(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	need, _ := strconv.ParseInt(r.URL.Query().Get("need"), 10, 64) // without one, no copy gives way
	return RespondJSON(r, s.makeRoom(need))
}

// WALBytes returns the size of the write-ahead logs of this node's replicas, by function.
func (s *Service) WALBytes() map[string]int64 {
	sizes := map[string]int64{}
	if st := s.storage.Load(); st != nil {
		for _, g := range st.Replicas.Groups() {
			sizes[KeyOf(g).Function] += g.WALBytes()
		}
	}
	return sizes
}
