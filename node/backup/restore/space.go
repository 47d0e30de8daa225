package restore

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/kv"
)

// SpaceOf returns the size and the limit of a bucket or a blob store, given its perigee.KeptStore.Kind and its stored name. The limit is
// the manifest's, because a store that was never written may not be listed. A store outside the nodes has none that is known.
func SpaceOf(s admin.State, m *perigee.Manifest, kind, stored string) (space Space) {
	switch own, ok := manifest.ListedKind(kind).StoredAs(m, stored); {
	case !ok || own.External != "":
	case own.Kind == manifest.Bucket:
		space = Space{Limit: int64(own.Size), Setting: own.Key() + ".size"}
	case own.Kind == manifest.Blob:
		space = Space{Limit: blob.SizeLimit(m.Blobs[own.Name]), Setting: own.Key() + ".size"}
	}
	for _, k := range s.All() {
		if k.Kind == kind && k.Bucket == stored && k.Role == kv.KeptPrimary {
			if k.Location != "" {
				return Space{}
			}
			space.Used = k.Bytes
		}
	}
	return space
}
