package engine

import (
	"bytes"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// TestEachPatchToJavaScriptEngineAppliesAtOnePlaceAndKeepsBinarySize checks that each patch matches exactly one place and moves no code.
func TestEachPatchToJavaScriptEngineAppliesAtOnePlaceAndKeepsBinarySize(t *testing.T) {
	b, err := JavaScript.decompress(javaScriptZstd)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range JavaScript.patches {
		if n := bytes.Count(b, []byte(p.old)); n != 1 || len(p.old) != len(p.new) {
			t.Errorf("%s: %d matches, replaces %d bytes with %d", p.name, n, len(p.old), len(p.new))
		}
	}
}

func TestEnginesMatchPinnedDigests(t *testing.T) {
	for _, e := range embeddedEngines {
		b, err := e.Component()
		if err != nil || digest.Sum(b) != e.Digest || perigee.Bytes(len(b)) != e.Size {
			t.Errorf("%s: %d bytes with the digest %s, %v; want %d with %s", e.Language, len(b), digest.Sum(b), err, e.Size, e.Digest)
		}
		if Find(e.Digest) != e {
			t.Errorf("%s is not found", e.Language)
		}
	}
}
