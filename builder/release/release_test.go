package release

import (
	"archive/zip"
	"bytes"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/inputs"
)

var update = flag.Bool("update", false, "regenerate the embedded files")

const stale = "%s is stale: run `go generate ./builder/release`"

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestLicenseNoticesAreCurrent(t *testing.T) {
	notices := linkedNotices(t)
	// Some distributions omit GOROOT/LICENSE. The golang.org/x modules carry the same text.
	for name, text := range maps.Clone(notices) {
		if strings.HasPrefix(name, "golang.org/x/sys ") {
			notices["The Go standard library "+name[strings.Index(name, "("):]] = text
		}
	}
	var texts []string
	users := map[string][]string{} // identical texts are printed once
	for _, name := range slices.Sorted(maps.Keys(notices)) {
		text := notices[name]
		if users[text] == nil {
			texts = append(texts, text)
		}
		users[text] = append(users[text], name)
	}
	var want bytes.Buffer
	want.WriteString("Perigee links the following Go modules. To get a module's source, run `go mod download MODULE@VERSION`.\n")
	rule := strings.Repeat("=", 80)
	for _, text := range texts {
		fmt.Fprintf(&want, "\n%s\n%s\n%s\n\n%s\n", rule, strings.Join(users[text], "\n"), rule, text)
	}
	if *update {
		check(t, os.WriteFile("licenses.txt", want.Bytes(), 0o644))
	} else if Licenses != want.String() {
		t.Errorf(stale, "licenses.txt")
	}
}

var noticeFile = regexp.MustCompile(`(?i)^((un)?licen[cs]e|copying|copyright|notice|patents)([-_.].*)?$`)

// linkedNotices returns the notice files of all linked packages and their parent directories, by "MODULE VERSION (FILE)".
func linkedNotices(t *testing.T) map[string]string {
	const format = "{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}}\t{{.Dir}}\t{{$.Dir}}{{end}}{{end}}"
	notices := map[string]string{}
	for system, arch := range map[string]string{"linux": "amd64", "darwin": "arm64", "windows": "amd64"} {
		env := []string{"CGO_ENABLED=0", "GOOS=" + system, "GOARCH=" + arch}
		inputs.GoPackage(t, "../..", "./cmd/perigee", env...)
		list := exec.Command("go", "list", "-buildvcs=false", "-deps", "-f", format, "../../cmd/perigee")
		list.Env, list.Stderr = append(os.Environ(), env...), t.Output()
		out, err := list.Output()
		check(t, err)
		for line := range strings.Lines(string(out)) {
			fields := strings.Split(strings.TrimSpace(line), "\t")
			module, root, found := fields[0], fields[1], false
			for dir := fields[2]; len(dir) >= len(root); dir = filepath.Dir(dir) {
				entries, err := os.ReadDir(dir)
				check(t, err)
				for _, e := range entries {
					if e.IsDir() || !noticeFile.MatchString(e.Name()) || path.Ext(e.Name()) == ".go" {
						continue
					}
					file := filepath.Join(dir, e.Name())
					text, err := os.ReadFile(file)
					check(t, err)
					notices[fmt.Sprintf("%s (%s)", module, file[len(root)+1:])] = strings.Trim(strings.ReplaceAll(string(text), "\r", ""), "\n")
					found = true
				}
			}
			if !found {
				t.Errorf("%s has no license file", module)
			}
		}
	}
	return notices
}

func TestEmbeddedGoSDKMatchesItsSourceFiles(t *testing.T) {
	want := sources(t, os.DirFS("../../guest"))
	license, err := os.ReadFile("../../LICENSE")
	check(t, err)
	want["LICENSE"] = license
	// Compare the contents, because compressed bytes can differ between Go releases.
	if got, err := GuestModuleFiles(); err == nil && maps.EqualFunc(sources(t, got), want, bytes.Equal) {
		return
	}
	if !*update {
		t.Fatalf(stale, "guest.zip")
	}
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	for _, name := range slices.Sorted(maps.Keys(want)) {
		w, err := z.Create(name)
		check(t, err)
		_, err = w.Write(want[name])
		check(t, err)
	}
	check(t, z.Close())
	check(t, os.WriteFile("guest.zip", archive.Bytes(), 0o644))
}

// sources reads the files of a module, except tests and hidden files.
func sources(t *testing.T, module fs.FS) map[string][]byte {
	files := map[string][]byte{}
	check(t, fs.WalkDir(module, ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && !strings.HasPrefix(e.Name(), ".") && !strings.HasSuffix(name, "_test.go") && !strings.Contains(name, "testdata/") {
			files[name], err = fs.ReadFile(module, name)
		}
		return err
	}))
	return files
}
