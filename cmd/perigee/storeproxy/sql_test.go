package storeproxy

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestOnlyTheVersionProbeNeedsNoToken(t *testing.T) {
	proxy := NewSQL(&Link{}, "main", "", "token")
	for route, want := range map[string]int{"GET /v2": 200, "GET /v3": 200, "POST /v3": 401, "GET /v3/pipeline": 401, "POST /v3/pipeline": 401} {
		method, path, _ := strings.Cut(route, " ")
		if got, _ := proxy.answer(httptest.NewRequest(method, path, nil)); got != want {
			t.Errorf("%s: got %d, want %d", route, got, want)
		}
	}
}
