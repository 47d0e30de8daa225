package group

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/replica"
)

const (
	// roomTimeout is short, because the caller of CheckRoom holds a write lock.
	roomTimeout = 2 * time.Second
	// smallWriteBytes is the size up to which the reserve of the other members is enough, so that they are not asked.
	smallWriteBytes = 4 << 20
)

// CheckRoom returns an error if a write of some size would fill the disk of a member. It skips members that do not answer.
func (s *Service) CheckRoom(status replica.Status, size int64) error {
	ctx, cancel := context.WithTimeout(context.Background(), roomTimeout)
	defer cancel()
	errs := make([]error, len(status.Members))
	var asking sync.WaitGroup
	for i, m := range status.Members {
		if m.Node != s.cfg.Self.ID && size <= smallWriteBytes {
			continue
		}
		asking.Go(func() {
			if room, err := s.roomOn(ctx, m.Node); err == nil && room < size {
				errs[i] = fmt.Errorf("it needs up to %d MiB, but the disk of %s has room for %d MiB", size>>20+1, m.Node, room>>20)
			}
		})
	}
	asking.Wait()
	return cmp.Or(errs...)
}

func (s *Service) roomOn(ctx context.Context, id perigee.NodeID) (room int64, err error) {
	if id == s.cfg.Self.ID {
		return s.room(), nil
	}
	body, err := RequestFromPeer(ctx, s.cfg.Control(id), http.MethodGet, "/state/room", http.NoBody)
	if err == nil {
		err = json.Unmarshal(body, &room)
	}
	return room, err
}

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
	return RespondJSON(r, s.room())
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
