package blob

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/storage/store"
)

func TestUndoFileIsReadableIfItsLastEntryWasInterrupted(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "undo"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, content := range []string{"whole", "cut"} {
		end, _ := f.Seek(0, io.SeekCurrent)
		err := appendEntry(f, end, entryHeader(&store.Blob{Key: content, Size: 5}), strings.NewReader(content))
		if (err == nil) != (content == "whole") {
			t.Fatalf("%s: %v", content, err)
		}
	}
	var got strings.Builder
	_, err = ReadArchive(io.NewSectionReader(f, 0, 1<<20), func(r *http.Request) error {
		_, err := io.Copy(&got, r.Body)
		return err
	})
	if got.String() != "whole" || err != nil {
		t.Errorf("read %q, %v", got.String(), err)
	}
}
