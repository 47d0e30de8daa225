package pipeline

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/sys/subprocess"
)

type files map[string]string

const handler = "export default { fetch() {} }"

// enterProject writes a built project and changes to it. Its npm runs build.sh. The output is older than the edited
// file, and newer than the others.
func enterProject(t *testing.T, edited string, more files) {
	t.Helper()
	all := files{
		"package.json": `{"scripts": {"build": "sh build.sh", "start": "node dist/main.js"}}`,
		"build.sh":     `mkdir -p dist && cp src/main.js dist && echo "built with [$PERIGEE_CREDENTIAL]"`,
		".bin/npm":     "#!/bin/sh\ntest \"$*\" = 'run build' && sh build.sh",
		"src/main.js":  handler,
		"dist/main.js": handler,
		edited:         handler,
	}
	maps.Copy(all, more)

	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("PATH", filepath.Join(dir, ".bin")+":"+os.Getenv("PATH"))
	t.Setenv(subprocess.CredentialEnvVar, "key")

	for name, text := range all {
		written := time.Now().Add(-3 * time.Hour)
		if name == edited {
			written = written.Add(2 * time.Hour)
		} else if strings.Contains(name, "dist/") {
			written = written.Add(time.Hour)
		}
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o755), os.Chtimes(name, written, written)); err != nil {
			t.Fatal(err)
		}
	}
}

// deploy stands for the arguments of a deploy.
type deploy struct {
	dir     string // "" = the current one
	noBuild bool
}

// expect looks for texts in the output. A leading "!" means that the text must be absent.
func (d deploy) expect(t *testing.T, wants ...string) {
	t.Helper()
	var out strings.Builder
	_, _, err := BuildWith(t.Context(), filepath.Clean(d.dir), project.Options{}, !d.noBuild, &out, nil)
	if err != nil {
		fmt.Fprintln(&out, "refused:", err)
	}
	if wants[0] != "refused" {
		wants = append(wants, "!refused")
	}

	for _, want := range wants {
		if text, absent := strings.CutPrefix(want, "!"); strings.Contains(out.String(), text) == absent {
			t.Errorf("want %s in\n%s", want, &out)
		}
	}
}

func TestOutdatedOutputIsRebuiltOrReported(t *testing.T) {
	rebuilt := []string{"built with []", "!older"}
	reported := []string{"!built with", "output dist is older than src/main.js"}

	for name, tt := range map[string]struct {
		deploy deploy
		files  files
		want   []string
	}{
		"build script":     {deploy{}, nil, rebuilt},
		"no build":         {deploy{noBuild: true}, nil, reported},
		"empty command":    {deploy{}, files{"perigee.toml": "build = ''"}, reported},
		"named source":     {deploy{}, files{"perigee.toml": "source = 'dist/main.js'"}, reported},
		"Wrangler":         {deploy{}, files{"wrangler.toml": "main = 'dist/main.js'"}, reported},
		"configured build": {deploy{}, files{"perigee.toml": "build = 'sh build.sh'"}, []string{"built with []", "!npm", "!older"}},
	} {
		t.Run(name, func(t *testing.T) {
			enterProject(t, "src/main.js", tt.files)
			tt.deploy.expect(t, tt.want...)
		})
	}
}

func TestOnlySourcesOfBuildOutdateItsOutput(t *testing.T) {
	worker := files{"wrangler.toml": "main = 'src/worker.js'\nassets.directory = 'dist'", "src/worker.js": handler, ".gitignore": "data"}
	for edited, want := range map[string]string{
		"src/page.md": "older", "index.html": "older", "src/build/page.js": "older",
		"README.md": "!older", "src/worker.js": "!older", "test/a.js": "!older", "data/app.db": "!older", "wrangler.toml": "!older",
	} {
		t.Run(edited, func(t *testing.T) {
			enterProject(t, edited, worker)
			deploy{}.expect(t, want)
		})
	}
}

func TestGeneratedWranglerFileIsOutdatedByItsOriginal(t *testing.T) {
	enterProject(t, "wrangler.json", files{
		"wrangler.json":                `{"main": "src/main.js"}`,
		"dist/wrangler.json":           `{"main": "main.js"}`,
		".wrangler/deploy/config.json": `{"configPath": "../../dist/wrangler.json"}`,
	})
	deploy{}.expect(t, "dist is older than wrangler.json")
}

func TestOutputIsComparedWithItsOwnPackage(t *testing.T) {
	enterProject(t, "web/src/page.js", files{
		"wrangler.toml":       "assets.directory = 'web/dist'",
		"web/package.json":    `{"scripts": {"build": "vite build"}}`,
		"web/dist/index.html": "",
	})
	deploy{}.expect(t, "web/dist is older than web/src/page.js", "&& npm run build")
}

func TestDeployedOutputDirectoryIsComparedWithEnclosingPackage(t *testing.T) {
	pages := files{"dist/index.html": "", "dist/main.js": "", "www/index.html": ""}
	enterProject(t, "src/main.js", pages)
	deploy{dir: "dist"}.expect(t, "output dist is older than src/main.js", "npm run build")
	deploy{dir: "www"}.expect(t, "!older")

	enterProject(t, "README.md", pages)
	deploy{dir: "dist"}.expect(t, "!older")
}

func TestFailedBuildDoesNotFallBackToOldOutput(t *testing.T) {
	enterProject(t, "src/main.js", files{"build.sh": "exit 3"})
	deploy{}.expect(t, "refused", "exit status 3", "!install")
}

func TestFreshCloneGetsInstallCommand(t *testing.T) {
	enterProject(t, "src/main.js", files{
		"package.json": `{"scripts": {"build": "tsc", "start": "node build/server.js"}, "devDependencies": {"typescript": "5"}}`,
		"build.sh":     "exit 127",
	})
	if err := os.Remove("src/main.js"); err != nil { // it could run without a build
		t.Fatal(err)
	}
	deploy{}.expect(t, "refused", "typescript is not installed: run `npm install`")
	deploy{noBuild: true}.expect(t, "refused", "run `npm install`", "runs `npm run build`")

	t.Setenv("PATH", "")
	deploy{}.expect(t, "refused", "npm is not in PATH")
}

func TestBuildScriptThatCallsPerigeeDoesNotStartItself(t *testing.T) {
	enterProject(t, "src/main.js", files{"build.sh": `cp src/main.js dist && printf %s "$PERIGEE_BUILDING" >.inherited`})
	deploy{}.expect(t, "building with")

	inherited, _ := os.ReadFile(".inherited") // without it, the script runs again
	t.Setenv(buildingEnvVar, string(inherited))
	deploy{}.expect(t, "!building with")
}

func TestInterruptedBuildLeavesNoProcess(t *testing.T) {
	enterProject(t, "src/main.js", files{"build.sh": "(echo started; sleep 60; echo survived) & wait"})
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()

	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() {
		defer w.Close()
		_, _, err := BuildWith(ctx, ".", project.Options{}, true, w, nil)
		result <- err
	}()

	for lines := bufio.NewScanner(r); lines.Scan() && lines.Text() != "started"; {
	}
	cancel()

	rest, _ := io.ReadAll(r) // ends when the last process has closed the pipe
	if err := <-result; !errors.Is(err, context.Canceled) || strings.Contains(string(rest), "survived") {
		t.Errorf("got %v, and the output %q", err, rest)
	}
}

func TestConfiguredBuildFindsTheToolsOfPackages(t *testing.T) {
	enterProject(t, "src/main.js", files{
		"perigee.toml":                 `build = "make-pages && npm run build"`,
		"node_modules/.bin/make-pages": "#!/bin/sh\necho pages are made",
		"node_modules/.bin/npm":        "#!/bin/sh\nexit 1", // must not replace the one in PATH
	})

	var output strings.Builder
	_, _, err := Build(t.Context(), ".", project.Options{}, true, &output)
	if err != nil || !strings.Contains(output.String(), "pages are made") {
		t.Errorf("got error %v and output %s", err, &output)
	}
}
