package group

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A reinstated copy gets the settings of a revision that it may never have run with. A shorter TTL would then delete values that
// no other copy has.

// ShortensTTL reports whether a manifest gives the bucket with a stored name a shorter TTL. A ttl of 0 is the longest.
func ShortensTTL(m *perigee.Manifest, bucket string, ttl time.Duration) bool {
	b, _ := manifest.FindStored(m.State, bucket)
	return b.TTL > 0 && (ttl == 0 || time.Duration(b.TTL) < ttl)
}

// expiresUnder reports whether a revision shortens the life of values in a set-aside copy. If that is unreadable, it may.
func expiresUnder(rev *perigee.Revision, stored replica.Stored) (expires bool) {
	hasTTL := false
	for _, b := range rev.Manifest.State {
		hasTTL = hasTTL || b.TTL > 0
	}
	if !hasTTL || KeyNamed(stored.Name).Cell != 0 {
		return false
	}
	db := store.Open(stored.Dir)
	defer db.Close()
	err := db.View(func(tx *store.Tx) error {
		expires = slices.ContainsFunc(tx.Buckets(), func(b *store.Bucket) bool {
			return b.Keys > 0 && ShortensTTL(&rev.Manifest, b.Name, b.Limits.Age)
		})
		return nil
	})
	return expires || err != nil
}

// preservingRevision returns AsideCopy.Revision. fn may be nil.
func preservingRevision(fn *perigee.Function, stored replica.Stored) perigee.RevisionID {
	if fn == nil || !expiresUnder(fn.Live, stored) {
		return ""
	}
	for _, rev := range fn.Kept {
		if declaresBucketsOf(rev, fn.Live) && !expiresUnder(rev, stored) {
			return rev.ID
		}
	}
	return ""
}

// declaresBucketsOf reports whether rev has each bucket to which other gives a TTL.
func declaresBucketsOf(rev, other *perigee.Revision) bool {
	for name, b := range manifest.ByStoredName(other.Manifest.State) {
		if _, declared := manifest.FindStored(rev.Manifest.State, name); b.TTL > 0 && !declared {
			return false
		}
	}
	return true
}

// revisionAfter returns the revision that will run on the data of a restore.
func revisionAfter(fn *perigee.Function, r store.Restore) *perigee.Revision {
	if i := slices.IndexFunc(fn.Kept, func(rev *perigee.Revision) bool { return rev.OriginalID() == r.Revision }); i >= 0 {
		return fn.Kept[i]
	}
	return fn.Live
}
