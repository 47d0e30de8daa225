package blob

import (
	"context"
	"crypto/sha256"
	"fmt"

	lru "github.com/hashicorp/golang-lru/v2"
)

// A service sets the time and the entity tag of each object. One that a move has brought keeps its earlier values in its
// metadata, which listings lack. A node therefore reads them once for each version, and remembers them.

// original holds the values that an object had before a move.
type original struct {
	ETag     string `json:"etag"`
	Uploaded int64  `json:"uploaded"`
}

// listedVersion is a digest of an entry of a listing.
type listedVersion [sha256.Size]byte

// maxOriginals takes about 20 MiB.
const maxOriginals = 100_000

// originalCache hides an *lru.Cache, whose generic code every importer of this package would otherwise compile again.
type originalCache interface {
	Add(listedVersion, original) (evicted bool)
	Get(listedVersion) (original, bool)
}

func newOriginals() originalCache {
	cache, _ := lru.New[listedVersion, original](maxOriginals) // the size is valid
	return cache
}

// withOriginal gives an entry of a listing the values that Head would return.
func (s s3Store) withOriginal(ctx context.Context, listed *Object) (*Object, error) {
	version := listedVersion(sha256.Sum256(fmt.Appendf(nil, "%q %q %d", s.prefix+listed.Key, listed.Version, listed.Uploaded)))
	values, known := s.originals.Get(version)
	if !known {
		current, err := headOrNil(ctx, s, listed.Key)
		if err != nil || current == nil || current.Version != listed.Version {
			return current, err
		}
		values = original{current.ETag, current.Uploaded}
		s.originals.Add(version, values)
	}
	listed.ETag, listed.Uploaded = values.ETag, values.Uploaded
	return listed, nil
}
