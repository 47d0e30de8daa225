package hostcall

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestUncompressedBodyIsToldFromACompressedOne(t *testing.T) {
	noise := make([]byte, 5000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	bodies := [][]byte{
		[]byte("hello"), []byte(`{"a":1}`), []byte("<!doctype html><p>Grüße"), []byte("x marks the spot"),
		bytes.Repeat([]byte("data: 1\n\n"), 20_000), append([]byte("\x89PNG\r\n\x1a\n"), noise...),
	}
	for format, coding := range map[string]string{formatGzip: "gzip", "deflate": "deflate", formatRawDeflate: "deflate", formatBrotli: "br", formatZstd: "zstd"} {
		for _, body := range bodies {
			if !LacksCoding(coding, body, true) {
				t.Errorf("%.20q is taken for %s", body, coding)
			}
			packed := newGuest(t).compress(format, body)
			for _, n := range []int{1, 2, 3, 9, 100, len(packed)} {
				if n <= len(packed) && LacksCoding(coding, packed[:n], n == len(packed)) {
					t.Errorf("the first %d bytes of %.20q in %s are taken for uncompressed data", n, body, format)
				}
			}
		}
	}
	if LacksCoding("aes128gcm", bodies[0], true) {
		t.Error("an unknown coding is removed")
	}
}
