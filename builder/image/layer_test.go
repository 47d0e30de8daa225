package image

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/perigee-edge/perigee"
)

func FuzzAcceptedLayerStaysInsideTheRoot(f *testing.F) {
	for _, name := range []string{"a/b", "../a", "/a/../.."} {
		var b bytes.Buffer
		if err := tar.NewWriter(&b).WriteHeader(&tar.Header{Name: name}); err != nil {
			f.Fatal(err)
		}
		f.Add(b.Bytes())
	}
	f.Add([]byte(gzipMagic))
	f.Add([]byte(zstdMagic))
	f.Fuzz(func(t *testing.T, data []byte) {
		sum, _, _ := v1.SHA256(bytes.NewReader(data))
		var out bytes.Buffer
		c, err := convertLayer(&out, bytes.NewReader(data), sum, perigee.MiB)
		if err != nil {
			return
		}
		plain, err := gzip.NewReader(&out)
		if err != nil || c.Unpacked > perigee.MiB {
			t.Fatalf("accepted %+v: %v", c, err)
		}
		r := tar.NewReader(plain)
		for range c.Entries {
			if h, err := r.Next(); err != nil || !filepath.IsLocal("./"+h.Name) {
				t.Fatalf("accepted %+v: %v", h, err)
			}
		}
	})
}

func TestLayerWithABackupIsRefused(t *testing.T) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := errors.Join(w.AddFS(fstest.MapFS{"app/ls": {Data: []byte("PGBAK\x00\x00\x01")}}), w.Close()); err != nil {
		t.Fatal(err)
	}
	sum, _, _ := v1.SHA256(bytes.NewReader(b.Bytes()))
	if _, err := convertLayer(io.Discard, &b, sum, perigee.MiB); err == nil || !strings.Contains(err.Error(), `"app/ls" contains a backup`) {
		t.Errorf("got %v", err)
	}
}
