package starters

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/browser"
)

// app is a copy of a starter. It stays in the work directory until the next run.
type app struct {
	*cluster
	t         *testing.T
	name, dir string
}

func newApp(t *testing.T, c *cluster, s starter) *app {
	original := generateOnce(t, s)
	a := &app{cluster: c, t: t, name: s.name, dir: filepath.Join(*workDir, "copies", s.name)}
	must(t, os.RemoveAll(a.dir))
	must(t, os.MkdirAll(a.dir, 0o755))

	// Packages are linked to save time. Their tools write to the hidden files beside them, which are left out.
	a.shell(`tar -c -C "$1" --exclude=./node_modules . | tar -x
		if [ -d "$1/node_modules" ]; then mkdir node_modules; cp -al "$1"/node_modules/{*,.bin} node_modules; fi
		if [ -d "$2" ]; then cp -R "$2/." .; fi`, original, a.testdata(s.name))

	t.Cleanup(func() {
		if t.Failed() {
			log, _ := c.node.Run(context.Background(), "logs", a.name) // the function may not exist
			t.Log(log)
		}
	})
	return a
}

// generateOnce returns the directory of the unchanged starter.
func generateOnce(t *testing.T, s starter) string {
	dir := filepath.Join(*workDir, s.name)
	if _, err := os.Stat(dir); err == nil {
		return dir
	}
	if s.generate == "" {
		t.Skipf("no package has this starter: create it in %s and install its packages", dir)
	}

	// An interrupted run must not leave half a project under the final name.
	partial, err := os.MkdirTemp(*workDir, "partial")
	must(t, err)
	defer os.RemoveAll(partial)
	generator := &app{t: t, name: s.name, dir: partial}
	generator.shell(s.generate)
	must(t, os.Rename(filepath.Join(partial, s.name), dir))
	return dir
}

func (a *app) testdata(name string) string {
	path, err := filepath.Abs(filepath.Join("testdata", name))
	must(a.t, err)
	return path
}

// shell runs a script in the project.
func (a *app) shell(script string, args ...string) {
	a.t.Helper()
	cmd := exec.CommandContext(a.t.Context(), "bash", append([]string{"-eo", "pipefail", "-c", script, "bash"}, args...)...)
	cmd.Dir = a.dir
	cmd.Env = append(cmd.Environ(), "NAME="+a.name)
	if output, err := cmd.CombinedOutput(); err != nil {
		a.t.Fatalf("%s: %v\n%s", script, err, output)
	}
}

// edit replaces all matches of a regular expression in a file of the project.
func (a *app) edit(file, pattern, replacement string) {
	a.t.Helper()
	path := filepath.Join(a.dir, file)
	text, err := os.ReadFile(path)
	must(a.t, err)
	re := regexp.MustCompile(pattern)
	if !re.Match(text) {
		a.t.Fatalf("%s has no match for %s:\n%s", file, pattern, text)
	}
	must(a.t, os.WriteFile(path, re.ReplaceAll(text, []byte(replacement)), 0o644))
}

func (a *app) appendToManifest(text string) {
	appendToFile(a.t, filepath.Join(a.dir, "perigee.toml"), text)
}

func (a *app) prependToManifest(text string) {
	a.appendToManifest("") // creates the file
	a.edit("perigee.toml", `\A`, strings.ReplaceAll(text, "$", "$$"))
}

// tryDeploy runs `perigee deploy` in the project and returns its output.
func (a *app) tryDeploy(flags ...string) (string, error) {
	args := []string{"deploy", "--name", a.name, "--rollout", "all", "--timeout", patience.String()}
	cmd := a.node.Command(a.t.Context(), append(args, flags...)...)
	cmd.Dir = a.dir
	output, err := cmd.CombinedOutput()
	a.t.Logf("perigee deploy %s\n%s", strings.Join(flags, " "), output)
	return string(output), err
}

func (a *app) deploy(flags ...string) string {
	a.t.Helper()
	output, err := a.tryDeploy(flags...)
	must(a.t, err)
	return output
}

// refusal returns the output of a deploy that must fail.
func (a *app) refusal(flags ...string) string {
	a.t.Helper()
	output, err := a.tryDeploy(flags...)
	if err == nil {
		a.t.Fatal("the deploy succeeded, but a refusal with the next step was expected")
	}
	return output
}

// useLocalImage replaces the manifest's image with one of base.sh.
func (a *app) useLocalImage(base string) {
	build := exec.CommandContext(a.t.Context(), "../containers/base.sh", base)
	build.Stderr = a.t.Output()
	layout, err := build.Output()
	must(a.t, err)
	a.edit("perigee.toml", `\bimage += .*`, fmt.Sprintf("image = %q", "oci:"+strings.TrimSpace(string(layout))))
}

// origin returns the app's URL for "https" or "http". Its host must be resolved to 127.0.0.1.
func (a *app) origin(scheme string) string {
	addr := a.listeners.HTTPS
	if scheme == "http" {
		addr = a.listeners.HTTP
	}
	_, port, err := net.SplitHostPort(addr)
	must(a.t, err)
	return fmt.Sprintf("%s://%s.perigee.internal:%s", scheme, a.name, port)
}

// page is what the browser must find at a URL. Empty fields are not checked.
type page struct {
	URL     string `json:"url"`
	Heading string `json:"heading"`
	Counter bool   `json:"counter"` // the button "Count is 0" counts its clicks
	Name    string `json:"name"`    // submitted in the input "name"
	Output  string `json:"output"`  // the whole text of <output> afterwards
}

// browse opens pages in Chromium. A script error or a failed request fails the test.
func (a *app) browse(pages ...page) {
	a.t.Helper()
	encoded, err := json.Marshal(pages)
	must(a.t, err)
	browser.Run(a.t, "starter.mjs", string(encoded))
}
