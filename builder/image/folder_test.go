package image_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
)

func (a *author) write(name, content string) string {
	file := filepath.Join(a.dir, name)
	writeFile(a.t, file, content)
	return file
}

func TestFolderKeepsLinksModesAndTimesButNoCredentials(t *testing.T) {
	a := newAuthor(t)
	for _, name := range []string{".env", ".env.example", ".git/config", "logs/today", "main.js"} {
		a.write(name, "text")
	}
	a.write(".perigeeignore", "\ufefflogs/\r\n!.env.example\r\n.perigeeignore\r\n")
	script, when := a.write("bin/run", "#!/bin/sh"), time.Unix(1_700_000_000, 900_000_000)
	must(t, os.Chmod(script, 0o700))
	must(t, os.Chtimes(script, when, when))
	must(t, os.Symlink("../main.js", filepath.Join(a.dir, "bin/main")))
	must(t, os.Rename(strings.TrimPrefix(imagetest.Archive(t, small(t)), "docker-archive:"), filepath.Join(a.dir, "base.tar")))

	p := a.pack("docker-archive:base.tar", "add = '.'")
	files := p.headers(t)
	const want = "app/ app/.env.example app/bin/ app/bin/main app/bin/run app/main.js server"
	if got := strings.Join(slices.Sorted(maps.Keys(files)), " "); got != want {
		t.Fatalf("got  %s\nwant %s", got, want)
	}
	if h := files["app/bin/run"]; h.Mode != 0o755 || h.ModTime.Unix() != when.Unix() {
		t.Errorf("the script became %+v", h)
	}
	if files["app/main.js"].Mode != 0o644 || files["app/bin/main"].Linkname != "../main.js" {
		t.Errorf("the file became %+v, and its link %+v", files["app/main.js"], files["app/bin/main"])
	}
	if len(p.Notes) != 1 || !strings.HasPrefix(p.Notes[0], ".env is left out") || p.process(t).Dir != "/app" {
		t.Errorf("got the notes %q and %+v", p.Notes, p.process(t))
	}
}

func TestFolderLeavesOutPrivateKeysAndNodeData(t *testing.T) {
	a, base := newAuthor(t), imagetest.Layout(t, small(t))
	key := "-----BEGIN PRIVATE KEY-----\n" + strings.Repeat("A", 64)
	for _, name := range []string{"operator.key", "root.pem", "id_rsa", "account.json", "wanted.pem", "main.js", "node_modules/test.pem"} {
		a.write(name, key)
	}
	for _, name := range []string{"data/genesis.rec", "data/state", "prod.env", "ca.pem"} {
		a.write(name, "text")
	}
	a.write(".perigeeignore", "!wanted.pem\n.perigeeignore")
	p := a.pack(base, "add = '.'")
	const want = "app/ app/ca.pem app/main.js app/node_modules/ app/node_modules/test.pem app/wanted.pem server"
	if got := strings.Join(slices.Sorted(maps.Keys(p.headers(t))), " "); got != want || len(p.Notes) != 6 {
		t.Errorf("got  %s\nwant %s\nwith the notes %q", got, want, p.Notes)
	}
	a.refuses(base, "add = 'data'", "a node's data directory")
}

func TestCodeChangeReplacesOnlyTheTopLayer(t *testing.T) {
	a, base := newAuthor(t), imagetest.Layout(t, small(t))
	library := a.write("dist/node_modules/big/index.js", strings.Repeat("x", 3<<20))
	a.write("dist/main.js", "one")
	before := a.pack(base, "add = 'dist/'").images[0].Layers
	a.write("dist/main.js", "two")
	must(t, os.Chtimes(library, time.Time{}, time.Now().Add(time.Hour)))
	after := a.pack(base, "add = './dist'").images[0].Layers
	if len(after) != 3 || !slices.Equal(before[:2], after[:2]) || before[2] == after[2] {
		t.Errorf("the layers were %v and are %v", before, after)
	}
}

func TestFolderSuitsTheImagesUserAndLambdaRoot(t *testing.T) {
	a := newAuthor(t)
	a.write("cache/a", "")
	p := a.pack(imagetest.Layout(t, imagetest.Configure(t, small(t), func(c *v1.ConfigFile) {
		c.Config.User, c.Config.Env = "node", []string{"LAMBDA_TASK_ROOT=/var/task"}
	})), "add = '.'")
	if h := p.headers(t)["var/task/cache/"]; h == nil || h.Mode != 0o1777 || p.process(t).Dir != "/var/task" {
		t.Errorf("got %+v and %+v", h, p.process(t))
	}
}

func TestNativeCodeInTheFolderLimitsTheArchitectures(t *testing.T) {
	a, base := newAuthor(t), multiArch(t)
	a.Nodes = []perigee.ContainerSupport{{Arch: "amd64"}, {Arch: "arm64"}}
	a.write("mac.node", "\xcf\xfa\xed\xfe"+strings.Repeat("\x00", 20))
	if p := a.pack(base, "add = '.'"); len(p.Notes) != 1 || !strings.Contains(p.Notes[0], "macOS, such as mac.node") {
		t.Errorf("got the notes %q", p.Notes)
	}
	a.write("arm.node", "\x7fELF"+strings.Repeat("\x00", 14)+"\xb7\x00")
	if p := a.pack(base, "add = '.'"); len(p.images) != 1 || p.images[0].Arch != "arm64" {
		t.Errorf("got %v", p.images)
	}
}

func TestUnusableFoldersAreRefused(t *testing.T) {
	a, base := newAuthor(t), imagetest.Layout(t, small(t))
	a.refuses(base, "add = 'dist'", "build the directory first")
	a.write("dist/main.js", "")
	a.refuses(base, "add = 'dist/main.js'", "not a directory")
	must(t, os.Symlink("../shared", filepath.Join(a.dir, "dist/shared")))
	a.refuses(base, "add = 'dist'", "leaves the directory")
	a.write("other/.wh.server", "")
	a.refuses(base, "add = 'other'", "marks a deleted file")
}

func TestFolderLeavesOutBackupsEvenIfARuleIncludesThem(t *testing.T) {
	a := newAuthor(t)
	a.write("main.js", "text")
	a.write("ls", "PGBAK\x00\x00\x01")
	a.write(".perigeeignore", "!*")
	p := a.pack(imagetest.Layout(t, small(t)), "add = '.'")
	if _, packed := p.headers(t)["app/ls"]; packed || len(p.Notes) != 1 || !strings.HasPrefix(p.Notes[0], "ls is left out") {
		t.Errorf("packed: %t, with the notes %q", packed, p.Notes)
	}
}

func TestScriptWithCRLFIsNamed(t *testing.T) {
	a := newAuthor(t)
	must(t, os.Chmod(a.write("windows.sh", "#!/bin/sh\r\nls\r\n"), 0o755))
	must(t, os.Chmod(a.write("linux.sh", "#!/bin/sh\nprintf '\r\n'"), 0o755))
	a.pack(imagetest.Layout(t, small(t)), "add = '.'").wantNote(t, "end with CRLF: windows.sh;")
}
