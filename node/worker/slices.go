package worker

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/placement"
)

// This file is the sender's side of the bundles that nodes fetch from one another, slice by slice.

const (
	maxSends     = 256 // answers under way, of slices and of lists of them: each has a slice in memory at most
	maxPeerSends = 64  // to one node
	sendTime     = time.Minute
	listTime     = workTime // for which a list of what comes goes on
)

// sends counts the answers under way. It is safe for concurrent use.
type sends struct {
	mu     sync.Mutex // guards the fields below
	all    int
	byPeer map[perigee.NodeID]int
}

// begin takes a place; false = there is none.
func (s *sends) begin(to perigee.NodeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all >= maxSends || s.byPeer[to] >= maxPeerSends {
		return false
	}
	s.all++
	s.byPeer[to]++
	return true
}

func (s *sends) end(to perigee.NodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all--
	if s.byPeer[to]--; s.byPeer[to] == 0 {
		delete(s.byPeer, to)
	}
}

// revisionOf finds a revision that is recorded, or one whose deploy is under way here, and the rules
// that hold for it.
func (r *Replicator) revisionOf(function string, id perigee.RevisionID) (*perigee.Revision, *perigee.Policy) {
	if fn := r.expected(id); fn != nil && fn.Name == function {
		return fn.Live, fn.Policy()
	}
	if rev, _, ok := r.gossip.RevisionByID(function, id); ok {
		return rev, policyOf(r.gossip.View(), rev)
	}
	return nil, nil
}

// sendable finds the revision whose bundle a peer asks for, and takes a place for the answer, or answers
// why the peer does not get it.
func (r *Replicator) sendable(w http.ResponseWriter, req *http.Request) (rev *perigee.Revision, done func(), ok bool) {
	peer, ok := control.PeerOf(req)
	if !ok {
		http.Error(w, "only nodes may fetch bundles", http.StatusForbidden)
		return nil, nil, false
	}
	rev, policy := r.revisionOf(req.PathValue("function"), perigee.RevisionID(req.PathValue("revision")))
	if rev == nil {
		http.Error(w, "no such revision here", http.StatusNotFound)
		return nil, nil, false
	}
	if rule, ok := placement.Allowed(policy, peer, r.gossip.View().Desired.Regions); !ok {
		http.Error(w, fmt.Sprintf("%s in %s may not hold it: %s", peer.ID, peer.Region, rule), http.StatusForbidden)
		return nil, nil, false
	}
	if !r.sends.begin(peer.ID) {
		http.Error(w, "too many slice transfers in progress: try again in a moment", http.StatusServiceUnavailable)
		return nil, nil, false
	}
	return rev, func() { r.sends.end(peer.ID) }, true
}

// ServeSlice sends one slice with its proof.
func (r *Replicator) ServeSlice(w http.ResponseWriter, req *http.Request) {
	rev, done, ok := r.sendable(w, req)
	if !ok {
		return
	}
	defer done()
	i, err := strconv.Atoi(req.PathValue("slice"))
	if err != nil {
		http.Error(w, "invalid slice number", http.StatusBadRequest)
		return
	}
	sealed, err := r.store.Slice(rev.Bundle, i)
	if err != nil {
		if errors.Is(err, bundle.ErrCorrupt) {
			r.log.Warn("failed to serve a bundle", "function", rev.Manifest.Name, "err", err)
		}
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(sendTime)) // a mesh stream has one
	w.Header().Set("Content-Length", strconv.Itoa(len(sealed)))
	_, _ = w.Write(sealed)
}

// ServeList sends the numbers of the slices that are here, and of the others as they come. It ends when
// all are here.
func (r *Replicator) ServeList(w http.ResponseWriter, req *http.Request) {
	rev, done, ok := r.sendable(w, req)
	if !ok {
		return
	}
	defer done()
	p := r.store.Coming(rev.Bundle)
	if p == nil {
		http.Error(w, "this node is not downloading the bundle", http.StatusNotFound)
		return
	}
	conn := http.NewResponseController(w)
	_ = conn.SetWriteDeadline(time.Now().Add(listTime)) // a mesh stream has one
	for n := 0; ; {
		more, news, err := p.After(n)
		n += len(more)
		b := make([]byte, 0, 4*len(more))
		for _, i := range more {
			b = binary.BigEndian.AppendUint32(b, uint32(i))
		}
		if _, werr := w.Write(b); werr != nil || conn.Flush() != nil || n == p.Count() {
			return
		}
		if err != nil {
			panic(http.ErrAbortHandler) // no more come, and not all have
		}
		select {
		case <-news:
		case <-req.Context().Done():
			return
		}
	}
}

// ServeEngine sends an engine to a peer.
func (r *Replicator) ServeEngine(w http.ResponseWriter, req *http.Request) {
	want, err := perigee.ParseDigest(req.PathValue("digest"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	defer r.Use(want)()
	if err := r.keepEngine(req.Context(), want); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	in, size, err := r.store.Open(want)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	defer in.Close()
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(workTime)) // a mesh stream has one
	w.Header().Set("Content-Length", fmt.Sprint(size))
	if req.Method == http.MethodHead {
		return
	}
	if _, err := io.Copy(w, in); err != nil {
		r.log.Warn("failed to send an engine", "digest", want, "err", err)
	}
}
