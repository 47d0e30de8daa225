package runtime_test

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

// File servers derive ETags from the time, so it must never be the same for all revisions.
func TestIncludedFileHasTheTimeOfTheRevision(t *testing.T) {
	files := map[string]string{
		"page.txt": "page",
		"app.js":   `import fs from 'node:fs'; export default () => new Response(fs.statSync('page.txt').mtime.toISOString())`,
	}
	created, today := time.Date(2020, 2, 3, 4, 5, 6, 0, time.UTC), time.Now().Add(-time.Minute)

	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for _, tt := range []struct {
		id           perigee.RevisionID
		modified     time.Time
		wantRevision bool
	}{
		{"reported", created, true},
		{"unreported", time.Time{}, false},
	} {
		spec := javaScriptProjectSpec(t, "app.js", files, source.Options{Include: []string{"page.txt"}})
		spec.Program.Modified = tt.modified
		if err := r.Load(t.Context(), tt.id, spec); err != nil {
			t.Fatal(err)
		}

		w, _, err := invoke(t, r, tt.id, get("/"))
		if err != nil {
			t.Fatal(err)
		}
		got, err := time.Parse(time.RFC3339, w.Body.String())
		isRight := got.After(today)
		if tt.wantRevision {
			isRight = got.Equal(created)
		}
		if err != nil || !isRight {
			t.Errorf("%s: the file has the time %q", tt.id, w.Body)
		}
	}
}
