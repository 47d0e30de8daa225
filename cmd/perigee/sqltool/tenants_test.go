package sqltool

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"testing"

	"github.com/perigee-edge/perigee/node/admin"
)

// storedTenant is the admin API of a node with one tenant.
type storedTenant struct {
	bookmark string
	erased   bool
}

func (s *storedTenant) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if path.Base(r.URL.Path) == "erase" {
		s.erased = true
		fmt.Fprint(w, "{}")
	} else {
		fmt.Fprintf(w, "%q", s.bookmark)
	}
	return w.Result(), nil
}

func TestEraseIfAtKeepsATenantThatHasChanged(t *testing.T) {
	for bookmark, wantErased := range map[string]bool{"created": true, "written": false} {
		stored := &storedTenant{bookmark: bookmark}
		db := Database{Client: admin.NewClient(stored, "fra-1"), Function: "sites", Name: "tenants/acme"}
		if err := db.EraseIfAt(t.Context(), "created"); stored.erased != wantErased || (err == nil) != wantErased {
			t.Errorf("at %s: erased: %t, error: %v", bookmark, stored.erased, err)
		}
	}
}
