package need

import (
	"os"
	"path/filepath"
	"testing"
)

type skipRecorder struct {
	testing.TB
	skipped bool
}

func (r *skipRecorder) Skipf(string, ...any) { r.skipped = true }

func TestHalfInstalledToolchainCausesSkip(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	for rustc, wantSkip := range map[string]bool{"true": false, `[ "$2" != wasm32-wasip2 ]`: true} {
		for name, script := range map[string]string{"cargo": "true", "rustc": rustc} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		r := &skipRecorder{TB: t}
		Toolchain(r, "rust")
		if r.skipped != wantSkip {
			t.Errorf("with rustc as %q: skipped = %v, want %v", rustc, r.skipped, wantSkip)
		}
	}
}
