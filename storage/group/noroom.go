package group

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A primary asks a node for room before it sends a copy or a large upload. If that does not fit, the node counts as full for
// this group alone: it gets no data, and the plan prefers another node. The primary remembers that for its term, and asks
// again in the background.
//
// Marking the whole disk as full would stop the writes of all other functions.

// An upload may fail, so a refusal keeps its size only while uploads are pending, and within these times. After that, it is
// enough that the data fits which the node has missed.
const (
	minUploadRefusal = 5 * time.Second // for the first chunk to arrive
	maxUploadRefusal = 10 * time.Minute
)

type refusalKey struct {
	group Key
	node  perigee.NodeID
}

// refusal says that a node has no room for a group's data.
type refusal struct {
	NoRoom
	groupID, term uint64
	upload        refusedUpload // zero if a whole copy was refused
}

// refusedUpload is the upload for which a member was paused.
type refusedUpload struct {
	began  time.Time
	stored int64 // the size of a copy at that time
}

// mayBeRunning reports whether more bytes of the upload may arrive.
func (u refusedUpload) mayBeRunning(g *replica.Group) bool {
	age := time.Since(u.began)
	if age > maxUploadRefusal {
		return false
	}
	pending, _ := transientBlobBytes(g)
	return pending > 0 || age < minUploadRefusal
}

// transientBlobBytes returns the sizes of a group's unfinished uploads, and of its replaced and deleted blobs.
func transientBlobBytes(g *replica.Group) (pending, garbage int64) {
	summary, err := g.Summary()
	if err != nil {
		return 0, 0 // the replica reports its own faults
	}
	for _, b := range summary.BlobStores {
		pending, garbage = pending+b.Pending, garbage+b.Garbage
	}
	return pending, garbage
}

func (r refusal) appliesTo(status replica.Status) bool {
	return status.IsLeader && status.Group == r.groupID && status.Term == r.term
}

// checkCopyFits returns the size of a group's copy, or an error if a node has no room for it.
func (s *Service) checkCopyFits(ctx context.Context, kind replica.CallKind, key Key, to perigee.NodeID) (size int64, err error) {
	g := s.CellReplica(s.cfg.View(), key)
	if g == nil {
		return 0, nil
	}
	if kind == replica.CallJoin && g.Status().Member(to) != nil { // it may only have restarted, and still have its copy
		return 0, nil
	}
	if size, err = storedBytes(g); err != nil {
		return 0, nil // the transfer reports the fault
	}

	if lack, ok := s.lacksRoom(ctx, to, store.RoomToLoad(size)); ok {
		s.refuse(g, lack, refusedUpload{})
		return 0, lack
	}
	return size, nil
}

func storedBytes(g *replica.Group) (size int64, err error) {
	err = g.View(func(tx *store.Tx) error {
		size = tx.StoredBytes()
		return nil
	})
	return size, err
}

// AdmitUpload returns an error unless an upload fits on the primary and on a majority of the voters. Any other member without
// room is paused, so that the upload fills no disk, and one short disk does not stop the uploads.
func (s *Service) AdmitUpload(g *replica.Group, size int64) error {
	if size <= smallWriteBytes {
		return nil
	}
	unused, _ := g.UnusedBytes() // the write reports a fault
	size -= unused
	if size > s.unclaimedRoom() { // once this disk is short, all replicas drop their deleted blobs
		_, garbage := transientBlobBytes(g)
		size -= garbage
	}

	status := g.Status()
	lacking, votersWithRoom := s.membersWithoutRoom(status, size), 0
	for _, m := range status.Members {
		lacks := slices.ContainsFunc(lacking, func(e NoRoom) bool { return e.Node == m.Node })
		if m.Voter && m.Current && !lacks {
			votersWithRoom++
		}
	}
	for _, lack := range lacking {
		isNeeded := status.Member(lack.Node).Voter && votersWithRoom <= status.Voters()/2
		if lack.Node == s.cfg.Self.ID || isNeeded {
			return Errorf(http.StatusInsufficientStorage, "the upload was refused, because %v: free space there", lack)
		}
	}

	for _, lack := range lacking {
		if !slices.Contains(status.Target.Full, lack.Node) {
			stored, _ := storedBytes(g) // the write reports a fault
			s.refuse(g, lack, refusedUpload{began: time.Now(), stored: stored})
		}
	}
	return nil
}

func (s *Service) refuse(g *replica.Group, lack NoRoom, upload refusedUpload) {
	status := g.Status()
	r := refusal{NoRoom: lack, groupID: status.Group, term: status.Term, upload: upload}
	if earlier, ok := s.refusals.Swap(refusalKey{KeyOf(g), lack.Node}, r); ok && earlier.(refusal).appliesTo(status) {
		return
	}
	s.log.Warn("a node has no room for a replica of the function's state", "function", g.Name(), "peer", lack.Node, "err", lack)
	g.Replan()
}

// nodesWithoutRoom returns the refusals that a group's leader has met in its term.
func (s *Service) nodesWithoutRoom(key Key, status replica.Status) (nodes map[perigee.NodeID]NoRoom) {
	for k, value := range s.refusals.Range {
		if r := value.(refusal); k.(refusalKey).group == key && r.appliesTo(status) {
			if nodes == nil {
				nodes = map[perigee.NodeID]NoRoom{}
			}
			nodes[r.Node] = r.NoRoom
		}
	}
	return nodes
}

// reviewRefusals forgets the refusals that no longer hold, and updates the sizes of the others.
func (s *Service) reviewRefusals(ctx context.Context) {
	for k, value := range s.refusals.Range {
		v, r := s.cfg.View(), value.(refusal)
		g, peer := s.CellReplica(v, k.(refusalKey).group), v.Observed.Nodes[r.Node]
		if g == nil || !r.appliesTo(g.Status()) {
			s.refusals.CompareAndDelete(k, value)
			continue
		}

		if size, err := storedBytes(g); err == nil && !r.upload.mayBeRunning(g) {
			r.Need = min(r.Need, store.RoomToLoad(max(0, size-r.upload.stored)))
		}
		isUp := peer != nil && peer.State == perigee.NodeAlive
		if isUp {
			room, err := s.RoomOn(ctx, r.Node)
			if err != nil {
				continue
			}
			r.Room = room
		}

		if isUp && r.Room < r.Need {
			s.refusals.CompareAndSwap(k, value, r)
		} else if s.refusals.CompareAndDelete(k, value) {
			g.Replan()
		}
	}
}

// missingCopies returns the refusals for which the plan has found no other node.
func (s *Service) missingCopies(v *perigee.View, key Key, status replica.Status) (list []NoRoom) {
	planned := slices.Concat(status.Target.Voters, status.Target.Learners)
	isComplete := len(planned) >= groupSize(!status.Target.WaitForLearner)
	for id, lack := range s.nodesWithoutRoom(key, status) {
		if _, allowed := mayStoreOn(v, key, id); allowed && (!isComplete || slices.Contains(planned, id)) {
			list = append(list, lack)
		}
	}
	slices.SortFunc(list, func(a, b NoRoom) int { return cmp.Compare(a.Node, b.Node) })
	return list
}

// checkRoomForMove refuses a move to a node that has no room for the data.
func (s *Service) checkRoomForMove(key Key, status replica.Status, to perigee.NodeID) error {
	if lack, ok := s.nodesWithoutRoom(key, status)[to]; ok {
		return fmt.Errorf("%w: free space there; the move was canceled", lack)
	}
	return nil
}

// StoredBytes asks the primary of a group for the size of a copy.
func (s *Service) StoredBytes(ctx context.Context, key Key) (int64, error) {
	body, err := s.FetchCell(ctx, key, "/state/size/"+key.String(), nil, func() ([]byte, error) { return s.formatSize(key) })
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(body), 10, 64)
}

func (s *Service) serveSize(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	body, err := s.formatSize(KeyIn(r))
	return Respond(r, http.StatusOK, http.Header{}, body), err
}

func (s *Service) formatSize(key Key) ([]byte, error) {
	g := s.CellReplica(s.cfg.View(), key)
	if g == nil {
		return nil, RetryLater("%s has no replica of the state of %s", s.cfg.Self.ID, key)
	}
	size, err := storedBytes(g)
	return strconv.AppendInt(nil, size, 10), err
}
