package pyproject

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestRequirementsFileParsesWithLFCRLFOrCRLineEndings(t *testing.T) {
	for _, end := range []string{"\n", "\r\n", "\r"} {
		r, err := readRequirements(write(t, files{requirementsFile: "# comment" + end + "flask" + end + "-r more.txt" + end, "more.txt": "rich"}))
		must(t, err)
		if want := []string{"flask", "rich"}; r.file != requirementsFile || !slices.Equal(r.specifiers, want) {
			t.Errorf("line end %q: got %q from %q, want %q", end, r.specifiers, r.file, want)
		}
	}
}

func TestIncludedRequirementsAreReadOnce(t *testing.T) {
	tree := files{requirementsFile: "-c 0.txt\n-r 0.txt", "12.txt": "flask"}
	for i := range 12 {
		tree[fmt.Sprint(i, ".txt")] = fmt.Sprintf("-r %d.txt\n-r %[1]d.txt", i+1)
	}
	r, err := readRequirements(write(t, tree))
	must(t, err)
	if !slices.Equal(r.specifiers, []string{"flask"}) {
		t.Errorf("got %d specifiers, want only flask", len(r.specifiers))
	}
}

// FuzzRequirementsFile checks that the kind of line end does not change the requirements.
func FuzzRequirementsFile(f *testing.F) {
	f.Add("# comment\nflask[async]>=3 ; python_version > '3'\n-r more.txt\n-c more.txt\n")
	f.Add("a==1 \\\n  --hash=sha256:00\n--requirement=requirements.txt")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.ContainsAny(text, "/\x00") || strings.HasPrefix(text, "\xff\xfe") || strings.HasPrefix(text, "\xfe\xff") {
			t.Skip("the text may include a file outside the test's directory, or is UTF-16")
		}
		var results []string
		for _, end := range []string{"\n", "\r"} {
			dir := write(t, files{"more.txt": "rich"})
			must(t, os.WriteFile(filepath.Join(dir, requirementsFile), []byte(strings.ReplaceAll(text, "\n", end)), 0o644))
			r, err := readRequirements(dir)
			results = append(results, fmt.Sprintf("%q %q %v", r.specifiers, r.missingFrom(nil), err == nil))
		}
		if results[0] != results[1] {
			t.Errorf("got %s with LF and %s with CR", results[0], results[1])
		}
	})
}

// FuzzPyproject checks that an error names the file at fault, and that declared packages are never dropped.
func FuzzPyproject(f *testing.F) {
	const lock = "[[package]]\nname = 'flask'\nversion = '3.1.0'"
	f.Add("[project]\ndependencies = ['flask']\ndynamic = ['version']\n[tool.uv.sources]\na.path = 'a'", lock)
	f.Add("[tool.poetry.dependencies]\npython = '^3'\nflask = {version = '3', extras = ['async'], markers = 'a', optional = false}", lock)
	f.Fuzz(func(t *testing.T, project, lock string) {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, pyprojectFile), []byte(project), 0o644))
		must(t, os.WriteFile(filepath.Join(dir, "poetry.lock"), []byte(lock), 0o644))
		r, err := readRequirements(dir)
		if err != nil && !strings.Contains(err.Error(), pyprojectFile) && !strings.Contains(err.Error(), "poetry.lock") {
			t.Errorf("the error names no file: %v", err)
		}
		if r.missingFrom(nil) != "" && r.file != pyprojectFile {
			t.Errorf("the requirements %q would not be installed", r.specifiers)
		}
	})
}
