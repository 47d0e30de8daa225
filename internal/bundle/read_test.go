package bundle

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/iotest"
)

// entry is one entry of a handwritten archive.
type entry struct {
	name string
	data string
}

// archive writes entries in the bundle format, without validating them.
func archive(entries ...entry) []byte {
	var b bytes.Buffer
	for _, e := range entries {
		h, err := encodeEntryHeaders(e.name, int64(len(e.data)))
		if err != nil {
			panic(err)
		}
		b.Write(h)
		b.WriteString(e.data)
		b.Write(make([]byte, int(roundUpToBlock(int64(len(e.data))))-len(e.data)))
	}
	b.Write(make([]byte, 2*tarBlockSize))
	return b.Bytes()
}

// foreign writes entries with the standard library, which supports features that bundles forbid.
func foreign(t testing.TB, headers ...tar.Header) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range append([]tar.Header{{Name: wasmEntryName, Size: 1, Mode: 0o644}}, headers...) {
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(make([]byte, h.Size)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

var module = entry{wasmEntryName, "w"}

func TestReadRejectsMalformedArchives(t *testing.T) {
	good := archive(module, entry{"files/a", "a"}, entry{"files/b", strings.Repeat("b", 600)})
	if _, err := Read(bytes.NewReader(good), Limits{}); err != nil {
		t.Fatal(err)
	}
	edit := func(at int, to string) []byte {
		b := bytes.Clone(good)
		copy(b[at:], to)
		return b
	}
	const second = 2 * tarBlockSize // header of files/a
	long := strings.Repeat("n", 200)
	many := []entry{module}
	for i := range 30 {
		many = append(many, entry{fmt.Sprintf("files/%02d/f", i), ""})
	}
	for _, tt := range []struct {
		name string
		b    []byte
		want string
	}{
		{"nothing", nil, "truncated"},
		{"only the end", archive(), "end of archive"},
		{"no module", archive(entry{"files/a", "a"}), `the first entry of a bundle archive must be "perigee/handler.wasm"`},
		{"module not first", archive(entry{"files/a", "a"}, module), "the first entry of a bundle archive must be"},
		{"module twice", archive(module, module), `only static files in the directory "files/"`},
		{"empty module", archive(entry{wasmEntryName, ""}), "0 bytes, expected 1 to"},
		{"module too large", archive(entry{wasmEntryName, strings.Repeat("w", 2001)}), "2001 bytes, expected 1 to 2000B"},
		{"other entry", archive(module, entry{"etc/passwd", ""}), `entry "etc/passwd": after the function's code`},
		{"second entry below perigee", archive(module, entry{"perigee/x", ""}), "only static files"},
		{"files too large", archive(module, entry{"files/a", strings.Repeat("a", 3000)}, entry{"files/b", strings.Repeat("b", 1001)}), "exceeds the limit of 4000B"},
		{"too many entries", archive(many...), "more than 50 files and directories"},

		{"wrong order", archive(module, entry{"files/b", ""}, entry{"files/a", ""}), "must be sorted"},
		{"same name twice", archive(module, entry{"files/a", "1"}, entry{"files/a", "2"}), "sorted and unique"},
		{"case", archive(module, entry{"files/A", ""}, entry{"files/a", ""}), `"A" and "a" differ only in case`},
		{"case, Kelvin", archive(module, entry{"files/k", ""}, entry{"files/\u212a", ""}), "differ only in case"},
		{"case of directories", archive(module, entry{"files/A/x", ""}, entry{"files/a/y", ""}), `"A" and "a" differ only in case`},
		{"file and directory", archive(module, entry{"files/a", ""}, entry{"files/a-b", ""}, entry{"files/a/b", ""}), `"a" is both a file and a directory`},

		{"above", archive(module, entry{"files/../x", ""}), "plain relative path"},
		{"above, deep", archive(module, entry{"files/a/../../x", ""}), "plain relative path"},
		{"absolute", archive(module, entry{"files//etc/passwd", ""}), "plain relative path"},
		{"dot", archive(module, entry{"files/./a", ""}), "plain relative path"},
		{"no name", archive(module, entry{"files/", ""}), "plain relative path"},
		{"directory by name", archive(module, entry{"files/a/", ""}), "plain relative path"},
		{"backslash", archive(module, entry{`files/..\x`, ""}), "backslash"},
		{"control character", archive(module, entry{"files/a\nb", ""}), "unprintable"},
		{"not UTF-8", archive(module, entry{"files/\xff", ""}), "UTF-8"},
		{"deep", archive(module, entry{"files/" + strings.Repeat("d/", 33) + "f", ""}), "more than 32 directories"},

		{"symbolic link", foreign(t, tar.Header{Name: "files/a", Typeflag: tar.TypeSymlink, Linkname: "/etc/passwd"}), "symbolic link"},
		{"hard link", foreign(t, tar.Header{Name: "files/a", Typeflag: tar.TypeLink, Linkname: wasmEntryName}), "hard link"},
		{"directory", foreign(t, tar.Header{Name: "files/", Typeflag: tar.TypeDir, Mode: 0o755}), "a directory"},
		{"device", foreign(t, tar.Header{Name: "files/a", Typeflag: tar.TypeChar}), "a device"},
		{"pipe", foreign(t, tar.Header{Name: "files/a", Typeflag: tar.TypeFifo}), "a pipe"},
		{"pax global", foreign(t, tar.Header{Typeflag: tar.TypeXGlobalHeader, PAXRecords: map[string]string{"path": "x"}}), "a pax header"},
		{"pax", foreign(t, tar.Header{Name: "files/a", Format: tar.FormatPAX, PAXRecords: map[string]string{"comment": "x"}}), "invalid pax header"},
		{"pax for a short name", paxed("files/a", archive(module, entry{longNamePlaceholder, ""})[2*tarBlockSize:]), "only a long path"},
		{"pax and no file", paxed("files/"+long, make([]byte, 2*tarBlockSize)), "must be followed by a tar entry"},
		{"pax and a file of another name", paxed("files/"+long, archive(entry{"files/a", ""})), "must be followed by a tar entry"},
		{"pax and pax", paxed("files/"+long, paxed("files/"+long, nil)[2*tarBlockSize:]), "must be followed by a tar entry"},
		{"pax out of files", paxed("etc/"+long, archive(entry{longNamePlaceholder, ""})), "only static files"},
		{"long name by GNU", foreign(t, tar.Header{Name: "files/" + strings.Repeat("n", 200), Format: tar.FormatGNU}), "a GNU extension"},
		{"sparse by GNU", edit(second+156, "S"), "a GNU extension"},
		{"old type of file", edit(second+156, "\x00"), `of type '\x00'`},
		{"contiguous file", edit(second+156, "7"), "of type '7'"},
		{"mode", foreign(t, tar.Header{Name: "files/a", Mode: 0o755, Format: tar.FormatUSTAR}), "only a name and a size"},
		{"owner", foreign(t, tar.Header{Name: "files/a", Mode: 0o644, Uid: 1, Format: tar.FormatUSTAR}), "only a name and a size"},
		{"owner's name", foreign(t, tar.Header{Name: "files/a", Mode: 0o644, Uname: "root", Format: tar.FormatUSTAR}), "only a name and a size"},
		{"GNU magic", foreign(t, tar.Header{Name: "files/a", Mode: 0o644, Format: tar.FormatGNU}), "must be in ustar format"},
		{"checksum", edit(second+148, "000000"), "only a name and a size"},
		{"bytes behind the name", edit(second+90, "hidden"), "only a name and a size"},
		{"size in base 256", edit(second+124, "\x80"), "not 11 octal digits"},
		{"size with spaces", edit(second+124, "          1 "), "not 11 octal digits"},
		{"size larger than the rest", archiveClaiming(t, 1000), "truncated"},

		{"padding", edit(second+tarBlockSize+1, "x"), "padding before byte 2048 is not zero"},
		{"cut in the end", good[:len(good)-1], "truncated"},
		{"one block of zeros", good[:len(good)-tarBlockSize], "truncated"},
		{"cut in a file", good[:second+tarBlockSize+1], "truncated"},
		{"byte behind the end", append(bytes.Clone(good), 0), "after the end"},
		{"archive behind the end", append(bytes.Clone(good), good...), "after the end"},
		{"entry behind one block of zeros", append(good[:len(good)-tarBlockSize:len(good)-tarBlockSize], good...), "invalid end marker"},
		{"compressed", append([]byte{0x1f, 0x8b}, good...), "entry"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b, err := Read(bytes.NewReader(tt.b), Limits{Wasm: 2000, Files: 4000, Entries: 50})
			if err == nil || b != nil || !strings.Contains(err.Error(), tt.want) || !strings.HasPrefix(err.Error(), "read bundle: ") {
				t.Errorf("got %v, want %q in it", err, tt.want)
			}
		})
	}
}

// paxed returns an archive with a module, a pax header for a path, and further entries.
func paxed(path string, rest []byte) []byte {
	record := paxRecord(path)
	h, err := ustarHeader(tarTypePax, paxHeaderName, int64(len(record)))
	if err != nil {
		panic(err)
	}
	b := append(archive(module)[:2*tarBlockSize], h[:]...)
	b = append(append(b, record...), make([]byte, tarBlockSize-len(record))...)
	return append(b, rest...)
}

// archiveClaiming returns an archive whose last file has fewer bytes than its header says.
func archiveClaiming(t *testing.T, size int64) []byte {
	t.Helper()
	h, err := ustarHeader(tarTypeRegular, "files/a", size)
	if err != nil {
		t.Fatal(err)
	}
	b := archive(module)
	return append(append(b[:len(b)-2*tarBlockSize], h[:]...), "short"...)
}

// A changed byte in a file's contents yields another valid archive, but one in a header must not.
func TestReadDetectsAnyHeaderBitFlip(t *testing.T) {
	good := archive(module, entry{"files/a/b", "b"})
	for _, start := range []int{0, 2 * tarBlockSize, 4 * tarBlockSize, 5 * tarBlockSize} {
		for i := range tarBlockSize {
			b := bytes.Clone(good)
			b[start+i] ^= 1
			if _, err := Read(bytes.NewReader(b), Limits{}); err == nil {
				t.Errorf("a flipped bit in byte %d of the block at %d is not noticed", i, start)
			}
		}
	}
}

func TestReadAcceptsShortReadsAndReturnsReaderErrors(t *testing.T) {
	a := packSite(t)
	b, err := Read(iotest.OneByteReader(a.Open()), Limits{})
	if err != nil || b.Digest != a.Digest {
		t.Errorf("byte by byte: got %v", err)
	}
	broken := errors.New("broken")
	if _, err := Read(io.MultiReader(io.LimitReader(a.Open(), 1000), iotest.ErrReader(broken)), Limits{}); !errors.Is(err, broken) {
		t.Errorf("broken source: got %v", err)
	}
}

// The header claims a module of the maximum size, and no data follows.
func TestReadDoesNotAllocateByClaimedSize(t *testing.T) {
	h, err := ustarHeader(tarTypeRegular, wasmEntryName, int64(MaxWasm))
	if err != nil {
		t.Fatal(err)
	}
	const runs = 10
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range runs {
		if _, err := Read(bytes.NewReader(h[:]), Limits{}); err == nil {
			t.Error("accepted")
		}
	}
	runtime.ReadMemStats(&after)
	if perRun := (after.TotalAlloc - before.TotalAlloc) / runs; perRun > 1<<20 {
		t.Errorf("a header of 512 bytes made Read allocate %d bytes", perRun)
	}
}

func FuzzRead(f *testing.F) {
	var site bytes.Buffer
	if _, err := packSite(f).WriteTo(&site); err != nil {
		f.Fatal(err)
	}
	f.Add(site.Bytes())
	f.Add(archive(module))
	f.Add(archive(module, entry{"files/" + strings.Repeat("n", 200), "long"}))
	f.Add(archive(module, entry{"files/a/b", "b"}, entry{"files/a/c", strings.Repeat("c", 600)}))
	f.Add(foreign(f, tar.Header{Name: "files/a", Typeflag: tar.TypeSymlink, Linkname: "/etc/passwd"}))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := Read(bytes.NewReader(b), Limits{})
		if err != nil {
			return
		}
		// Accepted archives are canonical: repacking the contents gives the same bytes.
		entries := []entry{{wasmEntryName, string(got.Wasm)}}
		var names []string
		err = fs.WalkDir(got.Files, ".", func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			data, err := fs.ReadFile(got.Files, path)
			entries = append(entries, entry{filesPrefix + path, string(data)})
			names = append(names, path)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		slices.SortFunc(entries[1:], func(a, b entry) int { return strings.Compare(a.name, b.name) })
		if !bytes.Equal(archive(entries...), b) {
			t.Fatal("accepted, and packed again it is another archive")
		}
		if len(names) < 20 {
			if err := fstest.TestFS(got.Files, names...); err != nil {
				t.Fatal(err)
			}
		}
	})
}
