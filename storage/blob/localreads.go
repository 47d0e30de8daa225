package blob

import (
	"context"
	"errors"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// MayReadLocally reports whether this node's copy may answer a guest's request to a store of its manifest.
func MayReadLocally(m *perigee.Manifest, declared perigee.BlobStore, r *http.Request) bool {
	isRead := r.Method == "" || r.Method == http.MethodGet || r.Method == http.MethodHead
	isSafe := group.SessionOf(r.Context(), m.Name).IsSafe()
	isOwnEmbeddedStore := declared.Store == "" && declared.Function == ""
	if !isRead || !isSafe || !isOwnEmbeddedStore {
		return false
	}
	return manifest.ReadsLocally(m, declared.Reads)
}

// localReadKey marks the context of a request for which MayReadLocally holds.
type localReadKey struct{}

// isLocal reports whether a call may be a local read. Only the primary can say where a store is, because that grants a lease.
func (req *request) isLocal(ctx context.Context) bool {
	switch req.Read {
	case readHead, readObject, readData, readList:
		return ctx.Value(localReadKey{}) != nil
	}
	return false
}

var errAskPrimary = errors.New("this copy cannot answer")

// serveCopy implements group.Kind.ServeStale. After an error, the call goes to the primary.
func serveCopy(db group.Copy, c *group.Call) (*http.Response, error) {
	req, out := c.Request.Context().Value(requestKey{}).(*request), &reply{}
	if err := db.View(func(tx *store.Tx) error { return out.fill(tx, c.Name, req) }); err != nil {
		return nil, err
	}
	if p := out.Place; p != nil && (p.Location != "" || p.Phase == store.Copying) {
		return nil, errAskPrimary
	}
	if req.Read == readData && int64(len(out.Data)) != min(req.Range.Length, maxReadBytes) {
		return nil, errAskPrimary
	}
	return respondCBOR(c.Request, out)
}
