package kv

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
)

// A request to another function's bucket is served as a request of that function, with a manifest that has only what the
// guest may use. So it reaches neither the owner's other buckets nor its queues, and makes no local reads.

// guestKey is the context key for the manifest of a guest whose request goes to another function's bucket.
type guestKey struct{}

// sharedManifest returns the manifest for a guest's request to another function's bucket. It has the guest's names for the buckets.
func (s *Service) sharedManifest(guest *perigee.Manifest, bucket string) (*perigee.Manifest, error) {
	v := s.cfg.View()
	m := &perigee.Manifest{Name: guest.State[bucket].Function, State: map[string]perigee.Bucket{}}
	for _, declared := range manifest.Bucket.All(guest) {
		if declared.Owner != m.Name {
			continue
		}
		switch owner, own, refusal := group.ResolveStore(v, guest, declared, s.cfg.Self); {
		case refusal == nil:
			b := owner.State[own.Name]
			b.StoredAs, b.Reads = own.Stored, ""
			m.State[declared.Name] = b
		case declared.Name == bucket:
			return nil, refusalError(refusal)
		}
	}
	return m, nil
}

func refusalError(r *manifest.SharingRefusal) error {
	if r.Forbidden {
		return group.Errorf(http.StatusForbidden, "%v", r)
	}
	return badRequest("%v", r) // 404 would mean that the key has no value
}

// checkOwner returns an error unless the bucket that a request or an operation of its batch names belongs to function. An
// operator has to name the owner, because the operator's key may not cover it.
func (s *Service) checkOwner(ctx context.Context, function, bucket string) error {
	guest, isShared := ctx.Value(guestKey{}).(*perigee.Manifest)
	for _, m := range s.senderManifests(ctx, function) {
		b, declared := m.State[bucket]
		switch {
		case b.Function != "":
			return badRequest("bucket %s belongs to %s: name that function in commands, and use a separate batch for its buckets", bucket, b.Function)
		case declared:
			return nil
		case isShared:
			return badRequest("%s shares no bucket %.80q with %s: all buckets of a batch must have the same owner", function, bucket, guest.Name)
		}
	}
	return nil
}
