package bundle

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// contents maps paths to file contents.
type contents map[string]string

func write(t *testing.T, dir string, c contents) {
	t.Helper()
	for _, path := range slices.Sorted(maps.Keys(c)) {
		full := filepath.Join(dir, path)
		if err := os.MkdirAll(filepath.Dir(full), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(full, []byte(c[path]), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

var site = contents{
	"hello.wasm":                   "\x00asm and more",
	"public/index.html":            "<h1>hello</h1>",
	"public/a-b.txt":               "sorts before a/",
	"public/a/x.txt":               strings.Repeat("x", 1000),
	"public/a/empty":               "",
	"public/.well-known/größe.txt": "words",
	"public/" + strings.Repeat("d", 90) + "/" + strings.Repeat("f", 90): "a name in two parts",
	"not-packed.txt": "",
}

func siteManifest() *perigee.Manifest {
	m := valid()
	m.Files = "public/"
	return &m
}

func packSite(t testing.TB) *Archive {
	t.Helper()
	dir := t.TempDir()
	for path, text := range site {
		full := filepath.Join(dir, path)
		if err := errors.Join(os.MkdirAll(filepath.Dir(full), 0o755), os.WriteFile(full, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	a, err := Pack(dir, siteManifest())
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func packed(t testing.TB, a *Archive) []byte {
	t.Helper()
	var b bytes.Buffer
	if _, err := a.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestPackedArchiveReadsBack(t *testing.T) {
	a := packSite(t)
	b, err := Read(a.Open(), Limits{})
	if err != nil {
		t.Fatal(err)
	}
	if b.Digest != a.Digest || b.Size != a.Size || string(b.Wasm) != site["hello.wasm"] || string(a.Wasm) != site["hello.wasm"] {
		t.Errorf("archive %s of %d bytes, read as %s of %d bytes, wasm %q and %q", a.Digest, a.Size, b.Digest, b.Size, a.Wasm, b.Wasm)
	}
	checkSite(t, b.Files)
}

// checkSite compares a file system with site.
func checkSite(t *testing.T, fsys fs.FS) {
	t.Helper()
	var want []string
	for path, text := range site {
		name, ok := strings.CutPrefix(path, "public/")
		if !ok {
			continue
		}
		want = append(want, name)
		if got, err := fs.ReadFile(fsys, name); err != nil || string(got) != text {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
		if info, err := fs.Stat(fsys, name); err != nil || info.Sys() != digest.Sum([]byte(text)) {
			t.Errorf("%s: its digest is %v, %v", name, info.Sys(), err)
		}
	}
	if err := fstest.TestFS(fsys, want...); err != nil {
		t.Error(err)
	}
	if _, err := fs.Stat(fsys, "not-packed.txt"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a file outside the directory: %v", err)
	}
	f, err := fsys.Open("a/x.txt")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, ok := f.(io.ReadSeeker); !ok {
		t.Error("files do not seek, so http.FileServerFS can't serve them")
	}
}

// TestPackIsDeterministic pins the digest, because digests identify bundles permanently.
func TestPackIsDeterministic(t *testing.T) {
	const want = "b3:bdf394cc6c0efb33b702cca262cbf69ff42ed9d6b4d661094ee3c73ba9e914ac"
	first, second := packSite(t), packSite(t)
	if first.Digest != second.Digest {
		t.Errorf("two packings of the same files differ: %s, %s", first.Digest, second.Digest)
	}
	if got := first.Digest.String(); got != want {
		t.Errorf("the archive format changed: got %s, want %s", got, want)
	}
}

// TestPackWritesSortedUstarArchiveWithFixedMetadata reads an archive with the standard library.
func TestPackWritesSortedUstarArchiveWithFixedMetadata(t *testing.T) {
	r := tar.NewReader(packSite(t).Open())
	var names []string
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if h.Typeflag != tar.TypeReg || h.Mode != 0o644 || h.Uid != 0 || h.Gid != 0 || h.Uname != "" || h.ModTime.Unix() != 0 || h.PAXRecords != nil {
			t.Errorf("header %+v", h)
		}
		names = append(names, h.Name)
	}
	if len(names) != len(site)-1 || names[0] != wasmEntryName || !slices.IsSorted(names[1:]) {
		t.Errorf("entries: %q", names)
	}
}

func TestTarHeadersMatchStandardLibrary(t *testing.T) {
	long := strings.Repeat("d", 155) + "/" + strings.Repeat("f", 100)
	for _, name := range []string{"a", "files/a.txt", strings.Repeat("a", 100), "d/" + strings.Repeat("f", 99), "d/" + strings.Repeat("f", 100), long, "a/" + long[2:]} {
		for _, size := range []int64{0, 1, 511, 512, 1 << 30} {
			var b bytes.Buffer
			if err := tar.NewWriter(&b).WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o644, Format: tar.FormatUSTAR}); err != nil {
				t.Fatal(err)
			}
			got, err := ustarHeader(tarTypeRegular, name, size)
			if err != nil || !bytes.Equal(got[:], b.Bytes()) {
				t.Errorf("header of %s, %d bytes: %v\ngot  %q\nwant %q", name, size, err, got, b.Bytes())
			}
		}
	}
	for _, name := range []string{"", strings.Repeat("a", 101), strings.Repeat("a", 101) + "/", "d/" + strings.Repeat("f", 101), "/" + strings.Repeat("f", 100), strings.Repeat("d", 156) + "/f"} {
		if _, err := ustarHeader(tarTypeRegular, name, 0); err == nil {
			t.Errorf("header of %q: no error", name)
		}
	}
}

func TestPackRejectsInvalidFiles(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(t *testing.T, dir string, m *perigee.Manifest)
		want   string
	}{
		{"no wasm", func(_ *testing.T, _ string, m *perigee.Manifest) { m.Wasm = "x.wasm" }, "there is no x.wasm: build it first"},
		{"not built", func(_ *testing.T, _ string, m *perigee.Manifest) { m.Wasm, m.Build = "x.wasm", "make" }, "run the build command of the manifest first (make)"},
		{"empty wasm", func(t *testing.T, dir string, _ *perigee.Manifest) { write(t, dir, contents{"hello.wasm": ""}) }, "hello.wasm is empty"},
		{"wasm is a directory", func(_ *testing.T, _ string, m *perigee.Manifest) { m.Wasm = "public" }, "public is a directory"},
		{"wasm is a link", func(t *testing.T, dir string, m *perigee.Manifest) {
			m.Wasm = "l.wasm"
			must(t, os.Symlink("hello.wasm", filepath.Join(dir, "l.wasm")))
		}, "l.wasm is a symbolic link"},
		{"wasm too large", func(t *testing.T, dir string, _ *perigee.Manifest) {
			must(t, os.Truncate(filepath.Join(dir, "hello.wasm"), int64(MaxWasm)+1))
		}, "the limit is 64MiB"},
		{"wasm behind a link out", func(t *testing.T, dir string, m *perigee.Manifest) {
			m.Wasm = "out/hello.wasm"
			other := t.TempDir()
			write(t, other, contents{"hello.wasm": "x"})
			must(t, os.Symlink(other, filepath.Join(dir, "out")))
		}, "escapes"},
		{"no files", func(_ *testing.T, _ string, m *perigee.Manifest) { m.Files = "static" }, "files: "},
		{"files is a file", func(_ *testing.T, _ string, m *perigee.Manifest) { m.Files = "hello.wasm" }, "hello.wasm is a file: name a directory"},
		{"files is a link", func(t *testing.T, dir string, m *perigee.Manifest) {
			m.Files = "l"
			must(t, os.Symlink("public", filepath.Join(dir, "l")))
		}, "l is a symbolic link"},
		{"link", func(t *testing.T, dir string, _ *perigee.Manifest) {
			must(t, os.Symlink("/etc/passwd", filepath.Join(dir, "public/a/link")))
		}, "public/a/link is a symbolic link: a bundle holds only regular files"},
		{"pipe", func(t *testing.T, dir string, _ *perigee.Manifest) {
			must(t, syscall.Mkfifo(filepath.Join(dir, "public/pipe"), 0o600))
		}, "public/pipe is a pipe"},
		{"socket", func(t *testing.T, dir string, _ *perigee.Manifest) {
			t.Chdir(dir) // socket paths must be short
			l, err := net.Listen("unix", "public/socket")
			must(t, err)
			t.Cleanup(func() { l.Close() })
		}, "public/socket is a socket"},
		{"case", func(t *testing.T, dir string, _ *perigee.Manifest) {
			write(t, dir, contents{"public/INDEX.html": ""})
		}, `"INDEX.html" and "index.html" differ only in case`},
		{"case of a directory", func(t *testing.T, dir string, _ *perigee.Manifest) {
			write(t, dir, contents{"public/A/y": ""})
		}, `differ only in case`},
		{"backslash", func(t *testing.T, dir string, _ *perigee.Manifest) {
			write(t, dir, contents{`public/a\b`: ""})
		}, "backslash"},
		{"not UTF-8", func(t *testing.T, dir string, _ *perigee.Manifest) {
			write(t, dir, contents{"public/a\xff": ""})
		}, `"public/a\xff"`},
		{"name too long", func(t *testing.T, dir string, _ *perigee.Manifest) {
			write(t, dir, contents{"public/" + strings.Repeat(strings.Repeat("n", 250)+"/", 4) + strings.Repeat("n", 21): ""})
		}, "the path has 1025 bytes: use at most 1024"},
		{"the same name twice", func(t *testing.T, dir string, _ *perigee.Manifest) {
			write(t, dir, contents{"public/K\u00f6ln": "", "public/Ko\u0308ln": ""})
		}, "are the same name"},
		{"no fallback", func(_ *testing.T, _ string, m *perigee.Manifest) { m.Fallback = "app.html" }, "fallback: there is no app.html in public"},
		{"no page for what is not found", func(_ *testing.T, _ string, m *perigee.Manifest) { m.NotFound = "a" }, "not_found: there is no a in public"},
		{"too deep", func(t *testing.T, dir string, _ *perigee.Manifest) {
			write(t, dir, contents{"public/" + strings.Repeat("d/", maxDirectoryDepth+1) + "f": ""})
		}, "more than 32 directories"},
		{"files too large", func(t *testing.T, dir string, _ *perigee.Manifest) {
			must(t, os.Truncate(filepath.Join(dir, "public/index.html"), int64(MaxFiles)))
		}, "exceeds the limit of 256MiB"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir, m := t.TempDir(), siteManifest()
			write(t, dir, site)
			tt.change(t, dir, m)
			_, err := Pack(dir, m)
			if err == nil || !strings.Contains(err.Error(), tt.want) || !strings.HasPrefix(err.Error(), "pack hello: ") {
				t.Errorf("got %v, want %q in it", err, tt.want)
			}
		})
	}
}

// The archive is read both with this package and with the standard library.
func TestPackSupportsNamesTooLongForUstar(t *testing.T) {
	dir, m := t.TempDir(), siteManifest()
	long := strings.Repeat("слово-", 20) + ".html"
	deep := strings.Repeat(strings.Repeat("d", 250)+"/", 4) + strings.Repeat("f", 20)
	write(t, dir, contents{"hello.wasm": "w", "public/" + long: "long", "public/" + deep: "deep", "public/a.txt": "short"})
	a, err := Pack(dir, m)
	must(t, err)
	b, err := Read(a.Open(), Limits{})
	must(t, err)
	for r := tar.NewReader(a.Open()); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err)
		got, err := io.ReadAll(r)
		must(t, err)
		if name, ok := strings.CutPrefix(h.Name, filesPrefix); ok {
			if same, err := fs.ReadFile(b.Files, name); err != nil || !bytes.Equal(got, same) || len(got) == 0 {
				t.Errorf("%s: tar reads %q, Read %q, %v", name, got, same, err)
			}
		}
	}
	if got, err := fs.ReadFile(b.Files, long); err != nil || string(got) != "long" {
		t.Errorf("%q, %v", got, err)
	}
	if got, err := fs.ReadFile(b.Files, deep); err != nil || string(got) != "deep" {
		t.Errorf("%q, %v", got, err)
	}
}

// A file is found whether its name uses composed or decomposed accents, on disk or in the request.
func TestPackNormalizesUnicodeNames(t *testing.T) {
	const composed, decomposed = "Stra\u00dfe/K\u00f6ln.txt", "Stra\u00dfe/Ko\u0308ln.txt"
	var digests []perigee.Digest
	for _, name := range []string{composed, decomposed} {
		dir, m := t.TempDir(), siteManifest()
		write(t, dir, contents{"hello.wasm": "w", "public/" + name: "found"})
		a, err := Pack(dir, m)
		must(t, err)
		b, err := Read(a.Open(), Limits{})
		must(t, err)
		digests = append(digests, a.Digest)
		for _, asked := range []string{composed, decomposed} {
			if got, err := fs.ReadFile(b.Files, asked); err != nil || string(got) != "found" {
				t.Errorf("%+q in the folder, %+q asked: %q, %v", name, asked, got, err)
			}
		}
	}
	if digests[0] != digests[1] {
		t.Error("the same site has two digests")
	}
}

func TestPackLeavesOutSensitiveFilesAndTellsUser(t *testing.T) {
	dir, m := t.TempDir(), siteManifest()
	public := []string{".well-known/security.txt", ".nojekyll", "a/environment", "git/x", ".github/x"}
	private := []string{".env", ".env.local", "a/.ENV", ".git/config", "a/.git", ".ssh/id", ".DS_Store", "a/.DS_Store", "a/._x", "thumbs.db", ".a.html.swp"}
	write(t, dir, contents{"hello.wasm": "w"})
	for _, name := range slices.Concat(public, private) {
		write(t, dir, contents{"public/" + name: name})
	}
	must(t, os.Symlink("/", filepath.Join(dir, "public/.git/link"))) // excluded, so it must not be followed
	a, err := Pack(dir, m)
	must(t, err)
	b, err := Read(a.Open(), Limits{})
	must(t, err)
	for _, name := range public {
		if _, err := fs.Stat(b.Files, name); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, name := range private {
		if _, err := fs.Stat(b.Files, name); err == nil {
			t.Errorf("%s is in the bundle", name)
		}
	}
	notes := strings.Join(a.Notes, "\n")
	for _, want := range []string{"public/.env (may contain credentials), public/.env.local (", "public/.ssh (", "public/a/.ENV (", "public/.git and 1 more like it", "public/.DS_Store and 3 more", "public/.a.html.swp is left out: editor files"} {
		if !strings.Contains(notes, want) {
			t.Errorf("the notes do not say %q:\n%s", want, notes)
		}
	}
}

func TestPackWithoutStaticFilesGivesMinimalReadableArchive(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, contents{"hello.wasm": "w"})
	m := valid()
	a, err := Pack(dir, &m)
	if err != nil {
		t.Fatal(err)
	}
	if a.Size != minArchiveBytes {
		t.Errorf("the smallest archive has %d bytes, want %d", a.Size, minArchiveBytes)
	}
	b, err := Read(a.Open(), Limits{})
	if err != nil {
		t.Fatal(err)
	}
	if err := fstest.TestFS(b.Files); err != nil {
		t.Error(err)
	}
}

func TestFilesAndDirectoriesBothCountTowardArchiveEntryLimit(t *testing.T) {
	tree := newFileTree(Limits{})
	for i := range MaxEntries / 2 {
		if err := tree.add(fmt.Sprintf("%05d/f", i), 0, 0); err != nil {
			t.Fatal(err)
		}
	}
	if err := tree.add("z", 0, 0); err == nil || !strings.Contains(err.Error(), "more than 10000 files and directories") {
		t.Errorf("one more: got %v", err)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestStaticFilesLeaveOutBackups(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, site)
	write(t, dir, contents{"public/ls": "PGBAK\x00\x00\x01"})
	a, err := Pack(dir, siteManifest())
	must(t, err)
	if a.Digest != packSite(t).Digest || !strings.Contains(strings.Join(a.Notes, "\n"), "public/ls is left out") {
		t.Errorf("the backup was packed, or is not in the notes %q", a.Notes)
	}
}
