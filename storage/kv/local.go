package kv

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// servePrimary makes one attempt to serve a request as the primary. It implements group.Kind.Serve.
func (s *Service) servePrimary(ctx context.Context, g *replica.Group, c *group.Call) (*http.Response, error) {
	if !c.ReadOnly {
		return s.serveWrite(ctx, g, c)
	}
	if err := c.Prove(ctx, g); err != nil {
		return nil, err
	}
	resp, err := s.serveRead(g, c)
	if ctx.Err() != nil { // the wait for memory has used up the time that was meant for the replicas
		ctx = c.Request.Context()
	}
	key, _ := keyOf(c.Request.URL) // serveRead has reported an invalid key
	if err := g.AwaitLearner(ctx, c.Name, key); err != nil {
		return nil, err
	}
	return resp, err
}

func (s *Service) serveRead(db group.Copy, c *group.Call) (*http.Response, error) {
	return readWithinBudget(c.Request, func(room *resultRoom) (*http.Response, error) { return s.attemptRead(db, c, room) })
}

func (s *Service) attemptRead(db group.Copy, c *group.Call, room *resultRoom) (resp *http.Response, err error) {
	function, bucket, r := c.Function, c.Name, c.Request
	view := db.View
	if key, _ := keyOf(r.URL); key == "" && bucket != Messages {
		view = func(f func(*store.Tx) error) error { return viewListing(db, f) }
	}

	err = view(func(tx *store.Tx) error {
		keys := localKeyspace{tx, tx.Bucket(bucket), s.cfg.Clock, room}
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

// viewListing is View for a read that may scan a whole bucket. With Begin, overlapping scans cannot make the write-ahead log grow.
func viewListing(db group.Copy, f func(*store.Tx) error) error {
	tx, end, err := db.Begin()
	if err != nil {
		return err
	}
	defer end()

	err = f(tx)
	return cmp.Or(tx.Err(), err)
}

func (s *Service) serveWrite(ctx context.Context, g *replica.Group, call *group.Call) (*http.Response, error) {
	function, bucket, r := call.Function, call.Name, call.Request
	c, err := s.commandFor(g, function, bucket, r)
	if err != nil {
		return nil, err
	}
	if n, err := hex.Decode(c.ID[:], []byte(r.Header.Get(group.HeaderRequestID))); err != nil || n != len(c.ID) {
		return nil, badRequest("invalid %s header", group.HeaderRequestID)
	}
	if err := s.applyNewLimits(ctx, g); err != nil {
		return nil, err
	}
	result, err := s.groups.Write(ctx, g, c, r.Method != http.MethodDelete && c.Grows())
	if err != nil {
		return nil, err
	}
	call.Committed(g)
	switch {
	case isBatch(r):
		return encodeBatchResult(r, c, result)
	case bucket == Messages && isQueueMessageRequest(r):
		return group.Respond(r, http.StatusNoContent, http.Header{}, nil), failureError(c.Ops, result)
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
