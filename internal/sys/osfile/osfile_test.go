package osfile

import (
	"io"
	"os"
	"path/filepath"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestOpenFileCanBeReplacedAndRemoved(t *testing.T) {
	dir := t.TempDir()
	old, err := CreateTemp(dir, "old-")
	must(t, err)
	defer old.Close()
	_, err = old.WriteString("old")
	must(t, err)

	replacement, err := CreateTemp(dir, "new-")
	must(t, err)
	defer replacement.Close()
	must(t, Rename(replacement.Name(), old.Name()))
	must(t, Remove(old.Name()))

	if text, err := io.ReadAll(io.NewSectionReader(old, 0, 10)); err != nil || string(text) != "old" {
		t.Errorf("the replaced file has %q, error %v", text, err)
	}
}

func TestPrivateFilePassesTheCheck(t *testing.T) {
	name := filepath.Join(t.TempDir(), "key.pem")
	must(t, os.WriteFile(name, nil, 0o600))
	must(t, MakePrivate(name))
	must(t, Sync(name))

	info, err := os.Stat(name)
	must(t, err)
	must(t, CheckPrivate(name, info))
}

func TestSharedDirs(t *testing.T) {
	project, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	temp, err := filepath.EvalSymlinks(os.TempDir())
	must(t, err)

	root := filepath.VolumeName(project) + string(filepath.Separator)
	for dir, want := range map[string]bool{root: true, temp: true, project: false} {
		if IsSharedDir(dir) != want {
			t.Errorf("%s is shared: %v", dir, !want)
		}
	}
}
