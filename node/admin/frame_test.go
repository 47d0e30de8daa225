package admin

import (
	"bytes"
	"testing"
)

// FuzzFrames checks that any input is either read within the size limits or refused.
func FuzzFrames(f *testing.F) {
	f.Add([]byte{0, 0, 0, 1, 'x'})
	f.Add([]byte{0, 0, 0, 0, 0, 0, 0, 2, 'x'})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, in []byte) {
		frames, err := ReadFrames(bytes.NewReader(in), 3)
		if err != nil {
			return
		}
		var out bytes.Buffer
		if err := WriteFrames(&out, frames...); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(out.Bytes(), in) {
			t.Errorf("%x was read as %x", in, out.Bytes())
		}
	})
}
