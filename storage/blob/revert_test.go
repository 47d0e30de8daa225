package blob

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// distantStore takes a round trip for each request, and refuses the key "bad".
type distantStore struct {
	roundTrip time.Duration

	mu      sync.Mutex
	objects map[string]string
}

func (s *distantStore) send(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	time.Sleep(s.roundTrip)
	s.mu.Lock()
	defer s.mu.Unlock()

	key := r.URL.Query().Get("key")
	content, exists := s.objects[key]
	switch {
	case key == "bad":
		return nil, errors.New("refused")
	case r.Method == http.MethodPut:
		s.objects[key] = string(body)
	case r.Method == http.MethodDelete:
		delete(s.objects, key)
	case !exists:
		return nil, fs.ErrNotExist
	}
	header := http.Header{Header: {url.PathEscape(`{"size":` + strconv.Itoa(len(content)) + `}`)}}
	return &http.Response{Header: header, Body: io.NopCloser(strings.NewReader(content))}, err
}

func importFiles(r *Reverter, files ...[2]string) error {
	var archive bytes.Buffer
	out := tar.NewWriter(&archive)
	for _, f := range files {
		_ = out.WriteHeader(&tar.Header{Name: f[0], Size: int64(len(f[1]))}) // Close reports errors
		_, _ = io.WriteString(out, f[1])
	}
	return errors.Join(out.Close(), r.Import(&archive, func(int) bool { return true }))
}

func TestImportedFilesShareRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &distantStore{roundTrip: time.Second, objects: map[string]string{}}
		var files [][2]string
		for i := range 100 {
			files = append(files, [2]string{strconv.Itoa(i), "page"})
		}

		r, began := &Reverter{Send: s.send}, time.Now()
		if err := importFiles(r, files...); err != nil || r.Written != 100 || time.Since(began) > 4*s.roundTrip {
			t.Errorf("%d files took %v: %v", r.Written, time.Since(began), err)
		}

		files[3][0] = "bad"
		if err := importFiles(r, files...); err == nil || err.Error() != `upload "bad": refused` {
			t.Errorf("the error does not name the refused file: %v", err)
		}
	})
}

func TestConcurrentImportKeepsTheLastEntryAndCanBeUndone(t *testing.T) {
	large := strings.Repeat("x", maxSmallBytes+1)
	before := map[string]string{"a": "old", "b": large}
	s := &distantStore{objects: maps.Clone(before)}
	undo, err := os.Create(filepath.Join(t.TempDir(), "undo"))
	if err != nil {
		t.Fatal(err)
	}
	defer undo.Close()

	files := [][2]string{{"a", "1"}, {"b", "1"}, {"c", "1"}, {"a", "2"}, {"c", large}, {"d", ""}}
	err = importFiles(&Reverter{Send: s.send, Undo: undo}, files...)
	if err != nil || !maps.Equal(s.objects, map[string]string{"a": "2", "b": "1", "c": large, "d": ""}) {
		t.Fatalf("after the import: %.10q, %v", s.objects, err)
	}

	err = (&Reverter{Send: s.send}).Import(io.NewSectionReader(undo, 0, 1<<30), func(int) bool { return true })
	if err != nil || !maps.Equal(s.objects, before) {
		t.Errorf("after undoing it: %.10q, %v", s.objects, err)
	}
}
