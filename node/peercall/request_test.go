package peercall

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestMembersOnlyRejectsNonMembers(t *testing.T) {
	w := httptest.NewRecorder()
	MembersOnly(func(http.ResponseWriter, *http.Request) { t.Error("it is served") }).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/usage", nil))
	if w.Code != http.StatusForbidden {
		t.Errorf("%d", w.Code)
	}
}
