package main

import (
	"encoding/json"
	"os/exec"
	"testing"

	"github.com/perigee-edge/perigee/builder/project"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// The test creates a project for each language whose toolchain is installed and fast. The project must build, pass its
// own test and pass `perigee check`. TestExamplesInOtherLanguagesBuildAndRespond in package runtime covers JavaScript
// and Python. Rust takes minutes, and has its own test.
func TestGeneratedProjectBuildsAndPassesItsOwnTest(t *testing.T) {
	if testing.Short() {
		t.Skip("builds with the toolchains of two languages")
	}
	t.Setenv("PERIGEE_HOME", t.TempDir())
	for lang, test := range map[string]string{"js": "true", "ts": "true", "workflow": "true", "go": "go test -trimpath .", "c": "./test.sh"} {
		t.Run(lang, func(t *testing.T) {
			if test != "true" {
				need.Long(t)
			}
			if lang == "c" {
				need.Toolchain(t, lang)
			}
			t.Setenv("GOPROXY", "off") // a new Go project must build without downloads
			t.Chdir(t.TempDir())
			code, out, errOut := perigeeRun("new", "shop", "--lang", lang, "--json")
			var made newProjectResult
			if err := json.Unmarshal([]byte(out), &made); code != 0 || err != nil || len(made.NextCommands) != 3 {
				t.Fatalf("new: %s%s, %v", out, errOut, err)
			}
			m, err := loadProject("shop", project.Options{})
			if err != nil {
				t.Fatal(err)
			}
			for _, line := range []string{m.Build, test} {
				c := exec.Command("sh", "-c", line)
				c.Dir = "shop"
				if out, err := c.CombinedOutput(); err != nil {
					t.Fatalf("%s: %v\n%s", line, err, out)
				}
			}
			if code, out, errOut := perigeeRun("check", "shop"); code != 0 {
				t.Errorf("check: %s%s", out, errOut)
			}
		})
	}
}
