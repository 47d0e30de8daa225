package dev

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/builder/project"
)

// builtProject imitates the builds of a session.
type builtProject struct {
	buildSources
	t       *testing.T
	project *project.Project
	failure error
	writes  int
}

func newBuiltProject(t *testing.T) *builtProject {
	t.Chdir(t.TempDir())
	write(t, "package.json", `{"scripts": {"build": "tsc", "start": "node dist/main.js"}}`)
	write(t, ".gitignore", "generated\n.env")
	write(t, "dist/main.js", "")
	write(t, "src/main.ts", "")
	write(t, "src/routes.ts", "same")

	p, err := project.Load(".", project.Options{Dev: true})
	if err != nil {
		t.Fatal(err)
	}
	return &builtProject{buildSources: buildSources{isLog: func(string) bool { return false }}, t: t, project: p}
}

func (b *builtProject) change(names ...string) {
	b.writes++
	for _, name := range names {
		write(b.t, name, strings.Repeat("#", b.writes))
	}
}

// build changes the named files while a typical build runs.
func (b *builtProject) build(names ...string) {
	b.beginBuild(b.project)
	b.change(append(names, "dist/main.js", "dist/chunks/a.js", "src/generated/client.ts", "tsconfig.tsbuildinfo")...)
	write(b.t, "src/routes.ts", "same")
	b.endBuild(b.project, b.failure, io.Discard)
}

func (b *builtProject) expectEdited(want string) {
	b.t.Helper()
	if got := strings.Join(b.edited(), " "); got != want {
		b.t.Fatalf("edited: got %q, want %q", got, want)
	}
}

func TestEditCausesOneBuild(t *testing.T) {
	b := newBuiltProject(t)
	for _, name := range []string{"src/main.ts", "src/build/page.ts", "src/generated/client.ts", ".env"} {
		b.build()
		b.expectEdited("")
		b.change(name)
		b.expectEdited(name)
	}
}

func TestOutputOfConfiguredSiteCausesNoBuild(t *testing.T) {
	b := newBuiltProject(t)
	t.Chdir(t.TempDir())
	write(t, ".gitignore", "generated")
	write(t, "src/routes.ts", "same")
	write(t, "perigee.toml", "build = 'make'\nfiles = 'dist'")

	var err error
	b.project, err = project.Load(".", project.Options{Dev: true})
	if err != nil || !comparesSources(b.project) {
		t.Fatalf("the sources are not compared: %v", err)
	}
	b.build()
	b.expectEdited("")
}

func TestEditsDuringBuildsAreNotLost(t *testing.T) {
	b := newBuiltProject(t)
	b.build()
	for range 3 {
		b.build(".env", "src/main.ts")
		b.expectEdited(".env src/main.ts")
	}
}

func TestFileWithTimestampCausesNoLoop(t *testing.T) {
	b := newBuiltProject(t)
	b.build("src/version.ts")
	b.build("src/version.ts")
	b.expectEdited("")
	b.build("src/version.ts", "src/main.ts")
	b.expectEdited("src/main.ts")

	for range maxRebuilds {
		b.build("src/added-later.ts")
	}
	b.expectEdited("")
}

func TestSaveWithoutChangeRetriesFailedBuild(t *testing.T) {
	b := newBuiltProject(t)
	b.failure = errors.New("a package is missing")
	b.build()
	b.expectEdited("")

	saved := b.failedAt.Add(time.Millisecond)
	time.Sleep(2 * time.Millisecond) // a time in the future is no save
	if err := os.Chtimes("src/main.ts", saved, saved); err != nil {
		t.Fatal(err)
	}
	b.expectEdited("src/main.ts")
}
