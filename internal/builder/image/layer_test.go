package image

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"path/filepath"
	"testing"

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
