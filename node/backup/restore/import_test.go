package restore

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

func TestInvalidOrOversizedRecordsWriteNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("skipped with -short because parsing the largest record is slow under the race detector")
	}
	record := func(key string, size int) string {
		return fmt.Sprintf(`{"key":%q,"value":%q}`, key, strings.Repeat("v", size))
	}
	for want, last := range map[string]string{
		"raise state.b.size": record("b", 900),
		"invalid JSON":       `{"key":`,
		"exactly one":        `{"key":"b"}`,
		"put it in a blob":   record("b", nats.MaxValue+1),
		`"key" must`:         record(strings.Repeat("k", kv.MaxKey+1), 1),
	} {
		b := BucketImport{Space: Space{Used: 100, Limit: 1000, Setting: "state.b.size"}, Bucket: func(r *http.Request) (*http.Response, error) {
			if r.Method != http.MethodGet {
				t.Errorf("%s: %s was written", want, r.URL.Path)
			}
			return nil, fs.ErrNotExist
		}}
		if err := b.Import(t.Context(), strings.NewReader(record("a", 1)+last)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestObjectThatExceedsItsLimitWritesNothing(t *testing.T) {
	var archive bytes.Buffer
	name := objectid.FromName("Room", "a", objectid.Anywhere).String() + objectdb.ArchiveSuffix
	if err := tar.NewWriter(&archive).WriteHeader(&tar.Header{Name: name, Size: 16 << 10}); err != nil {
		t.Fatal(err)
	}
	archive.Write(make([]byte, 16<<10))
	for size, want := range map[perigee.Bytes]int{12 << 10: 0, 16 << 10: 1} {
		o := ObjectImport{Class: "Room", Size: size, Send: func(io.Reader) (int, error) { return 1, nil }}
		if n, err := o.Import(bytes.NewReader(archive.Bytes())); n != want || (err == nil) != (want == 1) {
			t.Errorf("with a limit of %v: %d written, %v", size, n, err)
		}
	}
}
