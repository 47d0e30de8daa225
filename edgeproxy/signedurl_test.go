package edgeproxy

import (
	"net/http"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/signedurl"
)

func TestSignedTransferMayPauseLongerThanTheFunctionsTimeout(t *testing.T) {
	w, path := newWorld("fra-1"), ""
	w.change(func(m *perigee.Manifest) {
		m.Blobs, m.Limits.Timeout = map[string]perigee.BlobStore{"files": {}}, perigee.Duration(time.Millisecond)
		path = signedurl.Sign(m.Name, "/", signedurl.Grant{Key: "a"}, nil)
	})
	local := newLocal(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-r.Context().Done():
			w.WriteHeader(http.StatusGatewayTimeout)
		case <-time.After(50 * time.Millisecond):
			w.WriteHeader(http.StatusNoContent)
		}
	})
	rec, _ := send(newProxy(t, w, "fra-1", local, newHops()), request("GET", path, nil))
	equal(t, "status", rec.Code, http.StatusNoContent)
}
