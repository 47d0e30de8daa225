package kv

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

// NATS configures the buckets with store = "nats". They have no primary: each node connects to the operator's cluster.
type NATS struct {
	nats.RemoteConfig      // without servers, requests for such buckets are refused
	Local             bool // ignore store = "nats" and keep those buckets on the nodes, as perigee dev does
}

// inNATS reports whether a bucket is in the operator's cluster.
func (s *Service) inNATS(m *perigee.Manifest, name string) bool {
	b, _ := manifest.FindStored(m.State, name)
	return b.Store == perigee.StoreNATS && !s.natsConfig.Local
}

// NeedsPrimary reports whether a function with the manifest stores data on the nodes.
func (s *Service) NeedsPrimary(m *perigee.Manifest) bool {
	return m.KeepsState() || (s.natsConfig.Local && manifest.AnyStore(m, manifest.Store.IsOwn))
}

// declaredInNATS returns the declaration of the bucket that a request addresses, or nil if the bucket is on the nodes.
func (s *Service) declaredInNATS(ctx context.Context, function, name string) *perigee.Bucket {
	declared := bucketSettingsFrom(ctx)
	if declared == nil {
		if m, _ := s.manifestFor(s.cfg.View(), function, name); m != nil {
			declared = new(manifest.ByStoredName(m.State)[name])
		}
	}
	if declared == nil || declared.Store != perigee.StoreNATS || s.natsConfig.Local {
		return nil
	}
	return declared
}

// openRemote returns a bucket in the operator's cluster.
func (s *Service) openRemote(function, name string, declared perigee.Bucket) (*nats.RemoteBucket, error) {
	if rule, ok := group.MayHandle(s.cfg.View(), function, s.cfg.Self); !ok {
		return nil, group.Errorf(http.StatusForbidden, "%s may not handle the state of %s (%s): send the request through an allowed node", s.cfg.Self.ID, function, rule)
	}
	if len(s.natsConfig.Servers) == 0 {
		return nil, group.Errorf(http.StatusServiceUnavailable, "bucket %s is in NATS, but %s has no NATS server configured: set nats_servers in its node.toml", name, s.cfg.Self.ID)
	}
	open := s.nats.Open
	if m, frozen := s.manifestFor(s.cfg.View(), function, name); m != nil && s.inNATS(m, name) {
		declared = manifest.ByStoredName(m.State)[name]
		if !frozen {
			open = s.nats.Bucket
		}
	}
	return open(nats.Info{Function: function, Name: name, Number: 1, Limits: nats.EncodeLimits(limitsOf(declared))})
}

// serveRemote serves a request to a bucket in the operator's external NATS cluster.
func (s *Service) serveRemote(function, name string, declared perigee.Bucket, r *http.Request) (resp *http.Response, err error) {
	if r.URL.Query().Has("changes") {
		return nil, badRequest("bucket %s is in NATS, where ?changes is not supported: watch the bucket with a NATS client", name)
	}
	if isBatch(r) {
		return nil, errBatchInNATS(name)
	}
	b, err := s.openRemote(function, name, declared)
	if err == nil && isRead(r) {
		reader := bucketReader{natsKeyspace{b, &s.listings, s.cfg.Clock}, &s.listings}
		resp, err = readWithinBudget(r, func(*resultRoom) (*http.Response, error) { return reader.serve(r) })
	} else if err == nil {
		resp, err = s.serveRemoteWrite(b, r)
	}
	if _, expected := errors.AsType[*group.StatusError](err); err == nil || expected {
		return resp, err
	}
	if errors.Is(err, nats.ErrTooLarge) {
		return nil, group.Errorf(http.StatusRequestEntityTooLarge, "%v", err)
	}
	return nil, group.Errorf(http.StatusServiceUnavailable, "bucket %s is in NATS, which %s can't use: %v", name, s.cfg.Self.ID, err)
}

// KeptInNATS lists the buckets of a function that are in the operator's cluster. If this node cannot reach that cluster,
// their sizes are zero and the error says why.
func (s *Service) KeptInNATS(m *perigee.Manifest) (list []perigee.KeptStore, err error) {
	for name, declared := range manifest.ByStoredName(m.State) {
		if !s.inNATS(m, name) {
			continue
		}
		var b *nats.RemoteBucket
		var size nats.Size
		if err == nil {
			b, err = s.openRemote(m.Name, name, declared)
		}
		if err == nil {
			size, err = b.Size()
		}
		list = append(list, perigee.KeptStore{
			Function: m.Name,
			Bucket:   name,
			Node:     s.cfg.Self.ID,
			ID:       nats.RemoteID(m.Name, name),
			Role:     KeptNATS,
			Keys:     size.Keys,
			Bytes:    size.Bytes,
			Limits:   nats.EncodeLimits(limitsOf(declared)),
		})
	}
	return list, err
}

func (s *Service) serveRemoteWrite(b *nats.RemoteBucket, r *http.Request) (*http.Response, error) {
	op, err := parseWrite(r)
	if err != nil {
		return nil, err
	}
	op.Bucket = b.Info().Name
	result, failure, err := s.writeRemote(r.Context(), b, &op)
	if errors.Is(err, nats.ErrFull) {
		result, failure = store.OpResult{Number: b.Info().Limits.Size}, store.BucketFull
	} else if err != nil {
		return nil, err
	}
	return writeResponse(r, op, store.Result{Failure: failure, Ops: []store.OpResult{result}})
}

// maxWriteConflictBackoff bounds the pause of a writer that lost a race for a key.
const maxWriteConflictBackoff = 50 * time.Millisecond

// writeRemote applies a write to a bucket in external NATS. A write that depends on the current value uses optimistic
// concurrency.
func (s *Service) writeRemote(ctx context.Context, b *nats.RemoteBucket, op *store.Op) (store.OpResult, store.Failure, error) {
	keys := natsKeyspace{stream: b, clock: s.cfg.Clock}
	for delay := time.Millisecond; ; delay = backoff.Next(delay, time.Millisecond, maxWriteConflictBackoff) {
		var current *store.Entry
		var expected *uint64 // position of the key's latest entry
		if op.Kind != store.OpPut || len(op.IfMatch)+len(op.IfNoneMatch) > 0 {
			latest, err := keys.get(op.Key)
			if err != nil {
				return store.OpResult{}, 0, err
			}
			expected = new(uint64)
			if latest != nil {
				*expected = latest.Position
			}
			if latest.HasValue(keys.limits(), keys.now()) {
				current = latest
			}
		}
		e, result, failure := op.Evaluate(current)
		if e == nil {
			return result, failure, nil
		}
		var err error
		e.Version.Number = b.Info().Number
		if e.Version.Seq, err = b.Put(e, expected); !errors.Is(err, nats.ErrChanged) {
			result.Version = e.Version
			return result, failure, err
		}
		if !backoff.Sleep(ctx, rand.N(delay)) {
			return result, failure, context.Cause(ctx)
		}
	}
}
