package project

import (
	"fmt"
	"io/fs"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// laptopRepository has the setting that Git chooses on macOS and Windows.
var laptopRepository = files{".git/config": "[core]\n\tignorecase = true\n"}

func isPacked(a *bundle.Archive, b *bundle.Bundle, name string) bool {
	_, inImage := a.Added["/app/"+name]
	if inImage || a.Added != nil {
		return inImage
	}

	has := func(files fs.FS, name string) bool {
		if files == nil {
			return false
		}
		_, err := fs.Stat(files, name)
		return err == nil
	}
	if has(b.Source, "source.js") {
		script, _ := fs.ReadFile(b.Source, "source.js")
		if strings.Contains(string(script), `"/public/`+name+`":`) {
			return true
		}
	}
	return has(b.Files, name) || has(b.Source, "source/public/"+name)
}

func TestIgnoreFilesIgnoreCaseWhereGitDoes(t *testing.T) {
	base := imagetest.Layout(t, imagetest.FromFiles(t, map[string]string{"server": "code"}, "/server"))
	container := files{"perigee.toml": fmt.Sprintf("name = 'a'\ncontainer = {image = %q, add = 'public'}", base)}
	hono := files{"package.json": honoPackage, "index.js": worker}
	folder := files{"public/index.html": "", "public/Customers.CSV": "", "public/Drafts/offer.html": ""}

	const rules = "*.csv\npublic/drafts/\n"
	for kind, c := range map[string]struct {
		project  files
		isPublic bool
	}{
		"site":             {plainSite.with(files{".perigeeignore": rules}), true},
		"guessed site":     {hono.with(files{".gitignore": rules}), true},
		"Vercel":           {files{"vercel.json": "{}", ".vercelignore": rules}, true},
		"Node.js":          {files{"index.js": fileReader, ".perigeeignore": rules}, false},
		"Python":           {files{"app.py": "", ".perigeeignore": rules}, false},
		"Python in Git":    {files{"app.py": "", ".gitignore": rules}, false},
		"container":        {container.with(files{".perigeeignore": rules}), false},
		"Docker container": {container.with(files{".dockerignore": "**/*.csv\npublic/drafts"}), false},
	} {
		t.Run(kind, func(t *testing.T) {
			check := func(repository files, release string, wantPacked, wantWarning bool) {
				t.Helper()
				a, b := packAs(t, c.project.with(folder).with(repository), release)
				if !isPacked(a, b, "index.html") {
					t.Fatalf("%s: index.html is missing", release)
				}
				for _, name := range []string{"Customers.CSV", "Drafts/offer.html"} {
					if got := isPacked(a, b, name); got != wantPacked {
						t.Errorf("%s, %v: %s is packed: %v", release, repository, name, got)
					}
				}
				if wantWarning && !strings.Contains(strings.Join(a.Notes, "\n"), "Customers.CSV") {
					t.Errorf("%s: no warning names the file: %q", release, a.Notes)
				}
			}

			check(laptopRepository, "0.10", false, c.isPublic)
			check(laptopRepository, "0.9", !c.isPublic, true)
			if !exists(folder.write(t), "PUBLIC") {
				check(files{".git/config": "[core]\n"}, "0.10", true, false)
			}
		})
	}
}

func TestOtherCasePublishesNothingThatLinuxWithholds(t *testing.T) {
	site := plainSite.with(laptopRepository).with(files{".perigeeignore": "*.csv\n!PRICES.csv\n!Open.CSV", "public/prices.csv": "", "public/Open.CSV": ""})
	if a, b := packAs(t, site, "0.10"); isPacked(a, b, "prices.csv") || !isPacked(a, b, "Open.CSV") {
		t.Error("an exception must have the file's own spelling to undo an exact match, and must undo one in another case")
	}
}

func TestTrackedFileIsExemptOnlyFromGitignoreInOtherCase(t *testing.T) {
	need.Tool(t, "git")
	dir := files{
		"package.json": honoPackage, "index.js": worker, ".gitignore": "*.csv\ndrafts/", ".perigeeignore": "*.xls",
		"public/Prices.CSV": "", "public/exact.csv": "", "public/Staff.XLS": "", "public/Drafts/old.html": "", "public/Drafts/new.html": "",
	}.write(t)
	for _, args := range []string{"init -q", "config core.ignorecase yes", "add -f public", "rm -q --cached public/Drafts/new.html"} {
		if out, err := exec.Command("git", append([]string{"-C", dir}, strings.Fields(args)...)...).CombinedOutput(); err != nil {
			t.Fatalf("git %s: %v: %s", args, err, out)
		}
	}

	p, err := Load(dir, Options{Compatibility: "0.9"})
	if err != nil {
		t.Fatal(err)
	}
	a, err := p.Pack(nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := bundle.Read(a.Open(), bundle.Limits{})
	if err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]bool{"Prices.CSV": true, "Drafts/old.html": true, "Drafts/new.html": false, "exact.csv": false, "Staff.XLS": false} {
		if got := isPacked(a, b, name); got != want {
			t.Errorf("%s is published: %v", name, got)
		}
	}
}

// caselessDisk opens its lower-case files by any spelling.
type caselessDisk struct{ files fstest.MapFS }

func (d caselessDisk) Open(name string) (fs.File, error) { return d.files.Open(strings.ToLower(name)) }

func TestManifestPathInOtherCase(t *testing.T) {
	disk := fstest.MapFS{"web/public/index.html": {}}
	check := func(disk fs.FS, release string) (*Project, error) {
		p := &Project{Manifest: &perigee.Manifest{Files: "web/Public", Compatibility: release}}
		return p, p.checkSpelling(disk, func(string) bool { return true })
	}

	if _, err := check(caselessDisk{disk}, "0.10"); err == nil || !strings.Contains(err.Error(), `"web/public"`) {
		t.Errorf("a new function: got %v, want an error with the disk's spelling", err)
	}
	if p, err := check(caselessDisk{disk}, "0.9"); err != nil || p.staticDir != "web/public" || len(p.misspellings) != 1 {
		t.Errorf("an earlier function: got %v, %q and the warnings %q", err, p.staticDir, p.misspellings)
	}
	if p, err := check(disk, "0.10"); err != nil || p.Manifest.Files != "web/Public" {
		t.Errorf("on Linux, a build may still write the path: got %v and %q", err, p.Manifest.Files)
	}
}
