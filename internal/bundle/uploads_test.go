package bundle

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

func TestUploadsSurviveRestartWithinTheirLimits(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, err := OpenStore(vfs.OS{}, t.TempDir())
	must(err)
	for i := range byte(maxUploads + 1) {
		must(s.AppendUpload(t.Context(), Upload{"shop", "00", "k1", perigee.Digest{i}}, 0, strings.NewReader("abc")))
	}
	s, err = OpenStore(vfs.OS{}, s.dir)
	must(err)

	prune := func(after time.Duration, want int) []UploadInfo {
		t.Helper()
		must(s.PruneUploads(time.Now().Add(after), func(UploadInfo) bool { return true }))
		list, err := s.Uploads()
		if err != nil || len(list) != want {
			t.Fatalf("%d uploads remain, want %d: %v", len(list), want, err)
		}
		return list
	}
	list := prune(0, maxUploads)
	if s.AppendUpload(t.Context(), list[0].Upload, 2, strings.NewReader("c")) == nil {
		t.Error("an upload continued at the wrong offset")
	}

	for _, u := range list[:2] {
		must(os.Truncate(s.path(tmpDir, u.String()), maxUploadBytes*2/3))
	}
	prune(0, maxUploads-1)
	prune(uploadLifetime, 0)
}
