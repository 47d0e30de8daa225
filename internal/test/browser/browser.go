// Package browser runs the scripts in cmd/perigee/dashboard/browser, which drive a headless Chromium through the dashboard
// and deployed functions. They stay there because they share the dashboard's npm packages.
package browser

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// Need skips the test unless Run can work.
func Need(t *testing.T) {
	t.Helper()
	need.Long(t)
	for _, tool := range []string{"chromium", "node", "npm"} {
		need.Tool(t, tool)
	}
}

// Run runs a script, copies its output to the test's output, and fails the test if the script fails.
func Run(t *testing.T, script string, args ...string) {
	t.Helper()
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(filepath.Dir(strings.TrimSpace(string(goMod))), "cmd", "perigee", "dashboard")
	install(t, dir)
	inputs.Tree(t, dir)
	cmd := exec.CommandContext(t.Context(), "node", append([]string{filepath.Join(dir, "browser", script)}, args...)...)
	cmd.Env = append(os.Environ(), "CHROMIUM="+need.Tool(t, "chromium"))
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v", script, err)
	}
}

// install installs the npm packages if they are missing or older than the lock file.
func install(t *testing.T, dir string) {
	lock, err := os.Open(filepath.Join(dir, "package-lock.json"))
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := osfile.Lock(lock); err != nil { // the tests of two packages may run at once
		t.Fatal(err)
	}
	wanted, err := lock.Stat()
	if err != nil {
		t.Fatal(err)
	}
	if installed, err := os.Stat(filepath.Join(dir, "node_modules", ".package-lock.json")); err == nil && !installed.ModTime().Before(wanted.ModTime()) {
		return
	}
	if out, err := exec.Command("npm", "ci", "--prefix", dir, "--ignore-scripts", "--no-audit", "--no-fund").CombinedOutput(); err != nil {
		t.Fatalf("npm ci: %v\n%s", err, out)
	}
}
