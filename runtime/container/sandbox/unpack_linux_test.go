package sandbox

import (
	"archive/tar"
	"bytes"
	"path"
	"strings"
	"testing"
)

func FuzzLayerEntries(f *testing.F) {
	for _, h := range []tar.Header{
		{Name: "dir/", Uid: 1 << 20, PAXRecords: map[string]string{"SCHILY.xattr.user.overlay.opaque": "y"}},
		{Name: "/../file"},
		{Name: "device", Typeflag: tar.TypeBlock},
		{Name: "large", Size: 1 << 30},
	} {
		var seed bytes.Buffer
		if err := tar.NewWriter(&seed).WriteHeader(&h); err != nil {
			f.Fatal(err)
		}
		f.Add(seed.Bytes())
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		const declared = 1 << 16
		var output bytes.Buffer
		// The entries before an error are extracted too.
		_ = filterEntries(tar.NewWriter(&output), tar.NewReader(bytes.NewReader(input)), declared, idMapping{1, 1}, 1<<30)
		var size int64
		r := tar.NewReader(&output)
		for h, err := r.Next(); err == nil; h, err = r.Next() {
			size += h.Size
			inside := strings.HasPrefix(path.Join("/root", h.Name)+"/", "/root/")
			if !inside || size > declared || h.Uid >= containerIDs || h.Typeflag == tar.TypeBlock || h.PAXRecords["SCHILY.xattr.user.overlay.opaque"] != "" {
				t.Fatalf("the filter passed %+v", h)
			}
		}
	})
}
