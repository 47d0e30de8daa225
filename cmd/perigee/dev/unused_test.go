package dev

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/project"
)

// packedFunction returns a function as it is after a deploy.
func packedFunction(t *testing.T, keys string) *function {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"perigee.toml":   "name = 'app'\nsource = 'app.js'\nfiles = 'public'\ninclude = ['help.md']\n" + keys,
		"app.js":         "import './src/used.js'; import './src/query.js?v=1'; export default () => new Response()",
		"src/used.js":    "console.log(1)",
		"src/query.js":   "console.log(2)",
		"src/unused.js":  "",
		"test/a.test.ts": "",
		"migrate.js":     "import './src/steps.js'",
		"src/steps.js":   "",
		"public/js/a.js": "",
		"tsconfig.json":  "{}",
		"README.md":      "",
		"help.md":        "",
	} {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		write(t, name, text)
	}

	p, err := project.Load(".", project.Options{Dev: true})
	if err == nil {
		_, err = p.Pack(nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	f := &function{session: &session{}, project: p, watcher: startWatcher(".", io.Discard), isCurrent: true}
	t.Cleanup(f.watcher.close)
	return f
}

// expectUnused passes changed files. The first event of those with a leading + was their creation.
func expectUnused(t *testing.T, f *function, files string, want bool) {
	t.Helper()
	changed := map[string]bool{}
	for file := range strings.FieldsSeq(files) {
		file, wasCreated := strings.CutPrefix(file, "+")
		changed[filepath.FromSlash(file)] = wasCreated
	}
	if got := f.areUnused(changed); got != want {
		t.Errorf("%s: unused = %v", files, got)
	}
}

func TestOnlyEditsToUnusedFilesCauseNoDeploy(t *testing.T) {
	f := packedFunction(t, "commands = ['migrate.js']")
	for _, files := range []string{"test/a.test.ts", "src/unused.js README.md", "+test/a.test.ts +test/sed1234"} {
		expectUnused(t, f, files, true)
	}
	for _, file := range strings.Fields("app.js src/used.js src/query.js src/steps.js public/js/a.js +public/gone help.md tsconfig.json perigee.toml gone") {
		expectUnused(t, f, "test/a.test.ts "+file, false)
	}

	write(t, "src/used.ts", "")
	expectUnused(t, f, "+src/used.ts", false)
	expectUnused(t, f, "src/used.ts", true)
	if err := os.Rename("test", "moved"); err != nil {
		t.Fatal(err)
	}
	expectUnused(t, f, "test +moved", false)
	if err := os.Rename("moved", "test"); err != nil {
		t.Fatal(err)
	}
	expectUnused(t, f, "test/a.test.ts", false)

	f.isCurrent = false
	expectUnused(t, f, "README.md", false)
}

func TestBuildCommandMayUseAnyFile(t *testing.T) {
	f := packedFunction(t, "build = 'true'")
	expectUnused(t, f, "test/a.test.ts", false)
	f.session.NoBuild = true
	expectUnused(t, f, "test/a.test.ts", true)
}
