package legacy

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee/storage/nats"
)

// The embedded server renames a deleted bucket's directory and removes it later. That is not an unreadable bucket.
func TestHalfDeletedLegacyBucketIsIgnored(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), legacyDir)
	e, err := nats.Open(nats.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	s := &Reader{dir: dir, engine: e}
	err = os.MkdirAll(filepath.Join(dir, streamsDirName, "$G", "streams", ".shop_cart_1"), 0o700)
	err = errors.Join(err, s.removeIfEmpty())
	if _, statErr := os.Stat(dir); err != nil || !errors.Is(statErr, fs.ErrNotExist) {
		t.Errorf("the old directory was not deleted: %v", err)
	}
}
