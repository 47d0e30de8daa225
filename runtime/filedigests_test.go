package runtime

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

func TestCodeFileIsHashedAgainOnlyIfItMayHaveChanged(t *testing.T) {
	name, old, recent := filepath.Join(t.TempDir(), "code"), time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	var files fileDigests
	for _, step := range []struct {
		content  string
		modified time.Time
		hashed   string
	}{
		{"one", old, "one"},
		{"two", old, "one"}, // shows that the file was not read
		{"two", old.Add(time.Second), "two"},
		{"six", recent, "six"},
		{"ten", recent, "ten"}, // two writes within one tick of the file system's clock
	} {
		if err := errors.Join(os.WriteFile(name, []byte(step.content), 0o600), os.Chtimes(name, step.modified, step.modified)); err != nil {
			t.Fatal(err)
		}
		if got, _, err := files.digest(name); err != nil || got != digest.Sum([]byte(step.hashed)) {
			t.Errorf("%+v: wrong digest, or %v", step, err)
		}
	}
}
