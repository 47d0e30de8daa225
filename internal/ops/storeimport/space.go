package storeimport

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/storename"
	"github.com/perigee-edge/perigee/internal/storage/blob"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/state"
)

// SpaceOf returns the size and the limit of a bucket or a blob store, given its state.Kept.Kind and its stored name. The limit is
// the manifest's, because a store that was never written may not be listed. A store outside the nodes has none that is known.
func SpaceOf(s admin.State, m *perigee.Manifest, kind, stored string) (space Space) {
	if b, ok := storename.Find(m.State, stored); ok && kind == "" && b.Store == "" {
		space = Space{Limit: int64(b.Size), Setting: "state." + storename.Declared(m.State, stored) + ".size"}
	}
	if b, ok := storename.Find(m.Blobs, stored); ok && kind == state.KindBlob && b.Store == "" && b.Function == "" {
		space = Space{Limit: blob.SizeLimit(b), Setting: "blob." + storename.Declared(m.Blobs, stored) + ".size"}
	}
	for _, k := range s.All() {
		if k.Kind == kind && k.Bucket == stored && k.Role == state.KeptHome {
			if k.Location != "" {
				return Space{}
			}
			space.Used = k.Bytes
		}
	}
	return space
}
