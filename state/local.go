package state

import (
	"context"
	"encoding/hex"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/storage/replica"
	"github.com/perigee-edge/perigee/internal/storage/store"
	"github.com/perigee-edge/perigee/state/engine"
)

// serveLocal makes one attempt to serve a request as the primary.
func (s *Service) serveLocal(function, bucket string, r *http.Request) (*http.Response, error) {
	if _, err := s.open(); errors.Is(err, engine.ErrLocked) {
		return s.forwardToOtherProcess(function, bucket, r)
	} else if err != nil {
		return nil, err
	}
	v := s.cfg.View()
	if rule, ok := mayStore(v, function, s.cfg.Self); !ok {
		return nil, retryLater("the state of %s is leaving %s, which its placement no longer allows (%s)", function, s.cfg.Self.ID, rule)
	}
	if p := v.Observed.Nodes[s.cfg.Self.ID]; p != nil && p.Twin != "" {
		return nil, retryLater("%s serves no state, because the machine at %s runs a copy of its data directory: stop one of them", s.cfg.Self.ID, p.Twin)
	}
	g := s.replicaOf(v, function)
	if g == nil {
		return s.serveWithoutReplica(v, function, bucket, r)
	}
	ctx, cancel := context.WithTimeout(r.Context(), failoverWait)
	defer cancel()
	var resp *http.Response
	var err error
	if !isRead(r) {
		resp, err = s.serveWrite(ctx, g, function, bucket, r)
	} else if err = g.Barrier(ctx); err == nil {
		resp, err = s.serveRead(g, function, bucket, r)
	}
	if _, final := errors.AsType[*httpError](err); err == nil || final {
		return resp, err
	}
	if r.Context().Err() != nil {
		return nil, context.Cause(r.Context())
	}
	return nil, s.storageError(function, g, err)
}

func (s *Service) serveRead(g *replica.Group, function, bucket string, r *http.Request) (resp *http.Response, err error) {
	err = g.View(func(tx *store.Tx) error {
		keys := localKeyspace{tx, tx.Bucket(bucket)}
		if keys.bucket == nil { // a bucket does not exist in the database until its first write
			if _, err := s.limitsForNewBucket(r.Context(), function, bucket); err != nil {
				return err
			}
		}
		if bucket == Messages && isQueueMessageRequest(r) {
			resp, err = serveMessageRead(keys, r)
		} else {
			resp, err = bucketReader{keys, &s.listings}.serve(r)
		}
		return err
	})
	return resp, err
}

func (s *Service) serveWrite(ctx context.Context, g *replica.Group, function, bucket string, r *http.Request) (*http.Response, error) {
	c, err := s.commandFor(g, function, bucket, r)
	if err != nil {
		return nil, err
	}
	if n, err := hex.Decode(c.ID[:], []byte(r.Header.Get(headerRequestID))); err != nil || n != len(c.ID) {
		return nil, badRequest("invalid %s header", headerRequestID)
	}
	if r.Method != http.MethodDelete && c.Grows() && g.Status().IsLeader {
		if err := s.checkSpace(g.Status()); err != nil {
			return nil, err
		}
	}
	for _, m := range g.Status().Members { // the group may not have seen a change of placement yet
		if _, ok := mayStoreOn(s.cfg.View(), function, m.Node); !ok {
			return nil, replica.ErrNotLeader
		}
	}
	result, err := g.Propose(ctx, c)
	switch {
	case err != nil:
		return nil, err
	case isBatch(r):
		return encodeBatchResult(r, c, result)
	case bucket == Messages && isQueueMessageRequest(r):
		return respond(r, http.StatusNoContent, http.Header{}, nil), failureError(c.Ops, result)
	}
	return writeResponse(r, c.Ops[0], result)
}

// commandFor returns the command for a write, without its ID.
func (s *Service) commandFor(g *replica.Group, function, bucket string, r *http.Request) (*store.Command, error) {
	if isBatch(r) {
		return store.DecodeCommand(bodyOf(r))
	}
	limits, err := s.limitsForNewBucket(r.Context(), function, bucket)
	if err != nil { // a bucket stays writable for some time after its removal from the manifest
		summary, readErr := g.Summary()
		if readErr != nil || !slices.ContainsFunc(summary.Buckets, func(b *store.Bucket) bool { return b.Name == bucket }) {
			return nil, errors.Join(readErr, err)
		}
	}
	if bucket == Messages && isQueueMessageRequest(r) {
		return messageCommand(r)
	}
	op, err := parseWrite(r)
	op.Bucket, op.Limits = bucket, limits
	return &store.Command{Ops: []store.Op{op}}, err
}

// checkSpace returns an error unless this node and a majority of the voters have room for new data.
func (s *Service) checkSpace(status replica.Status) error {
	if err := s.cfg.Full(); err != nil {
		return newHTTPError(http.StatusInsufficientStorage, "%s, the primary of this bucket, takes no writes: %v", s.cfg.Self.ID, err)
	}
	full := slices.DeleteFunc(slices.Clone(status.Members), func(m replica.Member) bool {
		return !m.Voter || m.Node == s.cfg.Self.ID || !slices.Contains(status.Target.Full, m.Node)
	})
	if len(full) > 0 && len(full) >= (status.Voters()+1)/2 {
		return newHTTPError(http.StatusInsufficientStorage, "most replicas of this bucket have a full disk, such as %s: free space there", full[0].Node)
	}
	return nil
}

// propose applies operations that this node issues as the primary.
func propose(ctx context.Context, g *replica.Group, ops ...store.Op) error {
	ctx, cancel := context.WithTimeout(ctx, failoverWait)
	defer cancel()
	_, err := g.Propose(ctx, &store.Command{ID: store.NewRequestID(time.Now()), Ops: ops})
	return err
}
