package project

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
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
			check := func(repository files, wantPacked, wantWarning bool) {
				t.Helper()
				a, b := packAndRead(t, c.project.with(folder).with(repository))
				if !isPacked(a, b, "index.html") {
					t.Fatal("index.html is missing")
				}
				for _, name := range []string{"Customers.CSV", "Drafts/offer.html"} {
					if got := isPacked(a, b, name); got != wantPacked {
						t.Errorf("%v: %s is packed: %v", repository, name, got)
					}
				}
				if wantWarning && !strings.Contains(strings.Join(a.Notes, "\n"), "Customers.CSV") {
					t.Errorf("no warning names the file: %q", a.Notes)
				}
			}

			check(laptopRepository, false, c.isPublic)
			if !exists(folder.write(t), "PUBLIC") {
				check(files{".git/config": "[core]\n"}, true, false)
			}
		})
	}
}

func TestOtherCasePublishesNothingThatLinuxWithholds(t *testing.T) {
	site := plainSite.with(laptopRepository).with(files{".perigeeignore": "*.csv\n!PRICES.csv\n!Open.CSV", "public/prices.csv": "", "public/Open.CSV": ""})
	if a, b := packAndRead(t, site); isPacked(a, b, "prices.csv") || !isPacked(a, b, "Open.CSV") {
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

	p, err := Load(dir, Options{})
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
	check := func(disk fs.FS) (*Project, error) {
		p := &Project{Manifest: &perigee.Manifest{Files: "web/Public"}}
		return p, p.checkSpelling(disk, func(string) bool { return true })
	}

	if _, err := check(caselessDisk{disk}); err == nil || !strings.Contains(err.Error(), `"web/public"`) {
		t.Errorf("got %v, want an error with the disk's spelling", err)
	}
	if p, err := check(disk); err != nil || p.Manifest.Files != "web/Public" {
		t.Errorf("on Linux, a build may still write the path: got %v and %q", err, p.Manifest.Files)
	}
}

func TestGitsExcludeFilesApplyInWorktree(t *testing.T) {
	need.Tool(t, "git")
	root := files{
		"config/git/ignore": "*.csv\nscratch/", "elsewhere": "*.xls",
		"main/package.json": honoPackage, "main/index.js": worker, "main/.gitignore": "!open.csv", "main/public/prices.csv": "",
	}.write(t)
	t.Setenv("XDG_CONFIG_HOME", filepath.Join(root, "config"))
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	git := func(args string) {
		t.Helper()
		cmd := exec.Command("git", strings.Fields("-c user.name=a -c user.email=a@example.com "+args)...)
		cmd.Dir = filepath.Join(root, "main")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("git %s: %v: %s", args, err, out)
		}
	}
	write := func(name, text string) {
		t.Helper()
		file := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range []string{"init -q", "add -f .", "commit -qm first", "worktree add -q ../linked"} {
		git(args)
	}
	write("main/.git/info/exclude", "/public/drafts/")
	for _, name := range []string{"customers.csv", "open.csv", "staff.xls", "drafts/offer.html"} {
		write("linked/public/"+name, "")
	}
	write("linked/scratch/api/app.py", "")
	write("linked/scratch/api/rates.csv", "")
	write("linked/api/app.py", "")
	write("linked/api/rates.csv", "")

	expect := func(dir string, want map[string]bool, warning string) {
		t.Helper()
		a, err := loadOrFail(t, filepath.Join(root, dir), Options{}).Pack(nil)
		if err != nil {
			t.Fatal(err)
		}
		b, err := bundle.Read(a.Open(), bundle.Limits{})
		if err != nil {
			t.Fatal(err)
		}
		for name := range want {
			got := isPacked(a, b, name)
			if strings.HasSuffix(dir, "api") {
				_, err := fs.Stat(b.Source, "source/"+name)
				got = err == nil
			}
			if got != want[name] {
				t.Errorf("%s: %s is packed: %v", dir, name, got)
			}
		}
		if !strings.Contains(strings.Join(a.Notes, "\n"), warning) {
			t.Errorf("%s: want %q in %q", dir, warning, a.Notes)
		}
	}
	expect("linked", map[string]bool{"prices.csv": true, "open.csv": true, "staff.xls": true, "customers.csv": false, "drafts/offer.html": false}, "customers.csv")
	expect("linked/api", map[string]bool{"rates.csv": false}, "rates.csv")
	expect("linked/scratch/api", map[string]bool{"rates.csv": true}, "")

	git("config core.excludesFile ../elsewhere")
	expect("linked", map[string]bool{"staff.xls": false, "customers.csv": true}, "staff.xls")
}

func TestDownloadMarksOfWindowsAreLeftOut(t *testing.T) {
	marks := []string{"a.pdf\uf03aZone.Identifier"}
	if runtime.GOOS != "windows" { // there the name opens a stream
		marks = append(marks, "a.pdf:Zone.Identifier")
	}

	for _, project := range []files{plainSite, {"index.js": fileReader}, {"app.py": ""}} {
		for _, mark := range marks {
			a, b := packAndRead(t, project.with(files{"public/index.html": "", "public/" + mark: "[ZoneTransfer]"}))
			if isPacked(a, b, mark) || !isPacked(a, b, "index.html") {
				t.Errorf("%v: %q is packed, or index.html is not", project, mark)
			}
		}
	}
}
