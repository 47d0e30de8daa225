package blob_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/blob"
)

// offlineService describes the service "media" in fra, for tests that must not need it to run.
func offlineService(t *testing.T) map[string]blob.S3Config {
	file := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(file, []byte("[default]\naws_access_key_id = a\naws_secret_access_key = b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return map[string]blob.S3Config{"media": {Endpoint: "http://127.0.0.1:0", Bucket: "media", Region: "fra", Credentials: file}}
}

func TestRollbackIsCheckedAgainstTheRegionOfTheService(t *testing.T) {
	t.Parallel()
	w := newWorld(t, inS3, offlineService(t), "ams")
	poll.Until(t, "the store to be created", func() bool { return w.counters() != nil })
	check := func(f func(*perigee.Manifest)) error { return w.node("ams").CheckPromotion(t.Context(), w.revised(f)) }
	beforeTheMove := func(m *perigee.Manifest) { m.Blobs["files"] = perigee.BlobStore{} }
	w.must(check(beforeTheMove))
	w.must(check(func(m *perigee.Manifest) { m.Blobs["earlier"] = inS3 }))
	wantError(t, check(func(m *perigee.Manifest) { beforeTheMove(m); m.Placement.Forbid = []string{"fra"} }), "in fra, which the placement does not allow")
}

func TestStoreOfAPreviewCannotMoveToAService(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, offlineService(t), "fra")
	w.deploy(w.revised(func(m *perigee.Manifest) { m.Environment.Branch = "cart" }))
	wantError(t, w.node("fra").Move(t.Context(), w.function, "files", "s3:media", blob.MoveOptions{}), "is a preview")
}
