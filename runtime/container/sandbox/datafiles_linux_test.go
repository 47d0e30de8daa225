package sandbox

import (
	"cmp"
	"os"
	"slices"
	"testing"
	"time"
)

func TestUploadWithItsOriginalTimeIsFound(t *testing.T) {
	dir, now, taken := t.TempDir(), time.Now(), time.Unix(1e9, 0)
	photo := dir + "/media/a.jpg"
	upper, err := os.Open(dir)
	if err := cmp.Or(err, os.Mkdir(dir+"/media", 0o755), os.WriteFile(photo, []byte("x"), 0o644), os.Chtimes(photo, taken, taken)); err != nil {
		t.Fatal(err)
	}
	defer upper.Close()
	layer := writableLayer{upper: upper}
	for ready, want := range map[time.Time][]string{now.Add(-time.Hour): {"/media"}, now.Add(time.Hour): nil, {}: nil} {
		if got, err := layer.findData(now.Add(-2*time.Hour), DataQuery{Ready: ready}); err != nil || !slices.Equal(got.Uploads, want) {
			t.Errorf("ready at %v: found %v, %v", ready, got, err)
		}
	}
}
