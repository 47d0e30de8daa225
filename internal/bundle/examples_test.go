package bundle

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// TestExamplesInOtherLanguagesBuildAndRespond in package runtime covers the other examples.
func TestGoExamplesBuildAndPack(t *testing.T) {
	need.Long(t)
	dirs, err := filepath.Glob("../../examples/*/go.mod")
	if err != nil || len(dirs) < 5 {
		t.Fatalf("examples: %q, %v", dirs, err)
	}
	for _, path := range dirs {
		dir := filepath.Dir(path)
		t.Run(filepath.Base(dir), func(t *testing.T) {
			m, err := LoadManifest(dir)
			if err != nil {
				t.Fatal(err)
			}
			inputs.GoPackage(t, dir, ".", "GOWORK=off", "GOOS=wasip1", "GOARCH=wasm")
			c := exec.Command("sh", "-c", m.Build)
			c.Dir = dir
			c.Env = append(os.Environ(), "GOWORK=off")
			if out, err := c.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", m.Build, err, out)
			}
			if _, err := Pack(dir, m); err != nil {
				t.Error(err)
			}
		})
	}
}
