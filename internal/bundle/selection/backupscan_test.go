package selection

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"io"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/klauspost/compress/zstd"
)

const backup = "PGBAK\x00\x00\x01"

// The writers below write to memory, which cannot fail.

func gzipped(content string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	io.WriteString(w, content)
	w.Close()
	return b.String()
}

func zstdCompressed(content string) string {
	w, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	return string(w.EncodeAll([]byte(content), nil))
}

func zipped(content string) string {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	w.Create("first")
	f, _ := w.Create("second")
	io.WriteString(f, content)
	w.Close()
	return b.String()
}

func tarEntry(h tar.Header, content string) string {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	h.Size = int64(len(content))
	w.WriteHeader(&h)
	io.WriteString(w, content)
	w.Flush()
	return b.String()
}

func tarred(content string) string {
	return tarEntry(tar.Header{Name: "first"}, strings.Repeat("x", 5000)) + tarEntry(tar.Header{Name: "second"}, content)
}

func wrappings(c string) []string {
	return []string{c, gzipped(c), zstdCompressed(c), zipped(c), tarred(c), gzipped(tarred(gzipped(c))), tarred(zipped(c))}
}

func TestBackupsAreFoundInEveryWrapping(t *testing.T) {
	for _, c := range []struct {
		content string
		want    bool
	}{
		{backup, true},
		{"\x42\x5a\x68\x39\x31\x41\x59\x26\x53\x59\x1c\x73\x71\x11\x00\x00\x03\xc6\x00\x60\x00\x30\x88\x40\x00\x20\x00\x31\x0c\x01\x06\x99\xa4\xec\x70\x0a\x2e\xe4\x8a\x70\xa1\x20\x38\xe6\xe2\x22", true},
		{"perigee offsite v1\x00", true},
		{`{"etag":"perigee-undo","key":"a","deleted":true}`, true},
		{tarEntry(tar.Header{Name: "a.jpg", PAXRecords: map[string]string{"PERIGEE.key": "a.jpg"}}, ""), true},
		{tarEntry(tar.Header{Name: strings.Repeat("0f", 32) + ".sqlite"}, ""), true},
		{"", false},
		{"PGBAK starts a backup", false},
		{`{"key":"a","type":"text/plain","value":"seed"}`, false},
		{"SQLite format 3\x00", false},
		{"\x1f\x8b damaged", false},
	} {
		for i, content := range wrappings(c.content) {
			file, stream := IsBackupIn(fstest.MapFS{"ls": {Data: []byte(content)}}, "ls"), IsBackupStream("ls", strings.NewReader(content))
			if file != c.want || stream != c.want {
				t.Errorf("%.40q in wrapping %d: %t as a file and %t as a stream, want %t", c.content, i, file, stream, c.want)
			}
		}
	}
}

func TestUnreadableFormatsAreFoundByName(t *testing.T) {
	for name, want := range map[string]bool{
		"old/monday.backup.xz": true, "shop-carts-20260131T101500.000.jsonl": true,
		"settings.backup": false, "words.xz": false, "backup.js.br": false, "events-20260131.jsonl": false,
	} {
		if got := IsBackupStream(name, strings.NewReader("text")); got != want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestDecompressionIsBounded(t *testing.T) {
	s := scanner{remaining: 1000}
	if s.scan("a", strings.NewReader(gzipped(tarred(backup))), 0) {
		t.Error("the search went past its limit")
	}
}

func FuzzScan(f *testing.F) {
	for _, content := range wrappings(backup) {
		f.Add(content)
	}
	f.Fuzz(func(t *testing.T, content string) {
		s := scanner{remaining: 1 << 20}
		if !s.scan("a", strings.NewReader(content), 0) && strings.HasPrefix(content, backup) {
			t.Error("a backup was missed")
		}
	})
}
