package workerd

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// packageWith returns a package whose workerd is a shell script.
func packageWith(t *testing.T, script string) (Package, []byte) {
	script = "#!/bin/sh\n" + script
	files := layerFiles{"package/bin/workerd": io.NewSectionReader(strings.NewReader(script), 0, int64(len(script)))}

	var archive bytes.Buffer
	if err := files.writeArchive(&archive); err != nil {
		t.Fatal(err)
	}
	return Package{"workerd-test", "1.2.3", integrityOf(archive.Bytes())}, archive.Bytes()
}

func TestInstallReplacesWorkerdOnlyWithOneThatIsVerifiedAndWorks(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lib", "workerd")
	t.Setenv(PathVariable, path)
	if _, err := FindForDevelopment(); !errors.Is(err, ErrNotInstalled) {
		t.Fatalf("before the installation: %v", err)
	}

	good, archive := packageWith(t, "echo workerd 2099-01-01")
	mux := http.NewServeMux()
	mux.HandleFunc("/@cloudflare/workerd-test/-/workerd-test-1.2.3.tgz", func(w http.ResponseWriter, _ *http.Request) { w.Write(archive) })
	registry := httptest.NewServer(mux)
	defer registry.Close()

	body, err := good.Download(t.Context(), registry.URL+"/")
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	if _, err := good.Install(body, path); err != nil {
		t.Fatal(err)
	}

	for want, script := range map[string]string{
		"its hash is":    "echo workerd 2099-02-02",
		"or later: run":  "echo workerd 2020-01-01",
		"does not start": "exit 1",
	} {
		p, archive := packageWith(t, script)
		if want == "its hash is" {
			p = good
		}
		if _, err := p.Install(bytes.NewReader(archive), path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", script, err, want)
		}
	}

	found, err := FindForDevelopment()
	if err != nil || found.Release != "2099-01-01" {
		t.Errorf("found %+v, %v", found, err)
	}
	if left, _ := os.ReadDir(filepath.Dir(path)); len(left) != 1 {
		t.Errorf("the directory has %v", left)
	}
}

func TestWorkerdWithoutPermissionIsNotTakenForMissing(t *testing.T) {
	path := filepath.Join(t.TempDir(), "workerd")
	t.Setenv(PathVariable, path)
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := Find(); err == nil || !strings.Contains(err.Error(), "not executable") {
		t.Errorf("got %v", err)
	}
}
