package kv

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/store"
)

// manifestFor returns the manifest that governs a bucket, or nil if the function does not exist. If frozen is true,
// the manifest is the fallback's, and an existing bucket must keep its TTL and history: lowering them deletes data, which a
// failed rollout could not undo.
func (s *Service) manifestFor(v *perigee.View, function, name string) (m *perigee.Manifest, frozen bool) {
	fn := v.Desired.Functions[function]
	if fn == nil {
		return nil, false
	}
	if m := s.groups.Fallback(v, fn); m != nil {
		if _, ok := s.declaredLimits(m, name); ok || s.inNATS(m, name) {
			return m, true
		}
	}
	return &fn.Live.Manifest, false
}

// storedName returns the name under which the bucket that a request names is stored.
func (s *Service) storedName(ctx context.Context, function, name string) string {
	for _, m := range s.senderManifests(ctx, function) {
		if _, ok := m.State[name]; ok {
			return manifest.StoredName(m.State, name)
		}
	}
	return name
}

// The gateway's own buckets have names that a manifest cannot declare, so guests cannot reach them.
const (
	Schedules = "_cron"     // bucket that records the runs of cron schedules
	Events    = "_events"   // bucket that records how far each event trigger has read
	Webhooks  = "_webhooks" // bucket that records the IDs of recent webhooks, to detect duplicates
)

const (
	webhookRetention = 7 * 24 * time.Hour   // longer than webhook senders keep retrying a delivery
	cronRunRetention = 400 * 24 * time.Hour // longer than the interval of a yearly schedule
)

var messageLimits = store.Limits{TombstoneAge: ForgetMessages, Counted: true}

// declaredLimits returns the limits of a bucket, and whether a function with the manifest has that bucket on the nodes.
func (s *Service) declaredLimits(m *perigee.Manifest, name string) (store.Limits, bool) {
	switch name {
	case Schedules:
		return store.Limits{Age: cronRunRetention}, len(m.On) > 0
	case Events:
		return store.Limits{}, len(m.On) > 0
	case Webhooks:
		return store.Limits{Age: webhookRetention}, len(m.On) > 0
	case Messages:
		return messageLimits, slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return t.Line() != "" })
	}
	b, ok := manifest.FindStored(m.State, name)
	return limitsOf(b), ok && b.Function == "" && !s.inNATS(m, name)
}

func limitsOf(b perigee.Bucket) store.Limits {
	return store.Limits{Age: time.Duration(b.TTL), Size: int64(b.Size), History: b.History}
}

// limitsForNewBucket returns the limits with which a request creates a bucket, or an error if it may not.
func (s *Service) limitsForNewBucket(ctx context.Context, function, name string) (store.Limits, error) {
	m, _ := s.manifestFor(s.cfg.View(), function, name)
	if m != nil {
		if limits, ok := s.declaredLimits(m, name); ok {
			return limits, nil
		}
	}
	switch declared := bucketSettingsFrom(ctx); {
	case declared != nil && name == Messages:
		return messageLimits, nil
	case declared != nil && perigee.CheckLabel(name) == nil:
		return limitsOf(*declared), nil
	case m == nil:
		return store.Limits{}, badRequest("there is no function %q", function)
	}
	return store.Limits{}, errUndeclaredBucket(function, name)
}

func errUndeclaredBucket(function, bucket string) error {
	return badRequest("%s has no bucket %q: write [state.%s] in its perigee.toml", function, bucket, bucket)
}

// A guest's request carries the bucket's declaration from the guest's own manifest, because a new revision runs its
// health check before the cluster has any record of it. Between processes, the declaration travels in a header.
const (
	headerBucketSettings = "Perigee-Bucket"
	bucketSettingsFormat = "ttl=%d size=%d history=%d"
)

type declarationKey struct{}

func withBucketSettings(ctx context.Context, b perigee.Bucket) context.Context {
	return context.WithValue(ctx, declarationKey{}, &b)
}

// bucketSettingsFrom returns the bucket's settings from the manifest of the guest that sent the request, or nil if no
// guest sent it.
func bucketSettingsFrom(ctx context.Context) *perigee.Bucket {
	b, _ := ctx.Value(declarationKey{}).(*perigee.Bucket)
	return b
}

func setBucketSettingsHeader(r *http.Request) {
	if b := bucketSettingsFrom(r.Context()); b != nil {
		r.Header.Set(headerBucketSettings, fmt.Sprintf(bucketSettingsFormat, b.TTL, b.Size, b.History))
	}
}

func contextWithBucketSettingsHeader(r *http.Request) context.Context {
	var b perigee.Bucket
	if _, err := fmt.Sscanf(r.Header.Get(headerBucketSettings), bucketSettingsFormat, &b.TTL, &b.Size, &b.History); err != nil {
		return r.Context()
	}
	return withBucketSettings(r.Context(), b)
}
