package dev

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestOnlySuccessfulGETsWithoutQueryAreCandidatesForWarmUpPaths(t *testing.T) {
	var a warmAdvisor
	for _, tt := range []struct {
		method, target string
		status         int
	}{
		{"GET", "/", 200}, {"GET", "/", 200}, {"POST", "/order", 200}, {"GET", "/missing", 404}, {"GET", "/find?q=1", 200}, {"GET", "/a//b", 200}, {"GET", "/list", 200},
	} {
		a.observe(httptest.NewRequest(tt.method, tt.target, http.NoBody), tt.status)
	}
	if want := []string{"/", "/list"}; !slices.Equal(a.pending, want) {
		t.Errorf("queued %q, want %q", a.pending, want)
	}
}

func TestWarmUpAdviceSuggestsPathsWithCostlyFirstRequest(t *testing.T) {
	need.Long(t)
	enginetest.CodeDir(t) // skips with -short
	file := filepath.Join(t.TempDir(), "app.js")
	err := os.WriteFile(file, []byte(`
		const tables = {};
		export default async (request) => {
			const path = new URL(request.url).pathname;
			if (path === '/network') await fetch('http://origin.test/');
			if (path !== '/cheap') tables[path] ??= Array.from({ length: 1000 }, String);
			return new Response('ok');
		};`), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	advice, err := adviseWarm(t.Context(), file, project.Options{Dev: true}, []string{"/a", "/cheap", "/network", "/b"})
	want := regexp.MustCompile(`warm = \["/a", "/b"\] .*: [\d.]+ times less for GET /a, [\d.]+ times less for GET /b$`)
	if err != nil || !want.MatchString(advice) {
		t.Errorf("got %q, %v; want a match of %s", advice, err, want)
	}
}
