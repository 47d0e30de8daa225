package blob

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// faultyService holds one object. Each of its faults spoils one request.
type faultyService struct {
	mu     sync.Mutex
	faults []string
	data   []byte
	header http.Header
	writes int
}

func (f *faultyService) fail(faults ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults = faults
}

func (f *faultyService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fault := ""
	if len(f.faults) > 0 {
		fault, f.faults = f.faults[0], f.faults[1:]
	}
	switch {
	case fault == "throttle":
		_, _ = io.Copy(io.Discard, r.Body)
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	case fault == "cut" && r.Method == http.MethodPut:
		_, _ = io.CopyN(io.Discard, r.Body, 100_000)
		panic(http.ErrAbortHandler)
	case fault == "cut":
		w = &cutWriter{w, 100_000}
	case fault == "replace":
		f.writes++
	case r.Method == http.MethodPut:
		f.data, _ = io.ReadAll(r.Body)
		f.header, f.writes = r.Header, f.writes+1
	}
	w.Header().Set("ETag", fmt.Sprintf(`"%032d"`, f.writes))
	if match := r.Header.Get("If-Match"); match != "" && match != fmt.Sprintf(`"%032d"`, f.writes-1) {
		w.WriteHeader(http.StatusPreconditionFailed)
	} else if r.Method != http.MethodPut {
		w.Header().Set(extrasHeader, f.header.Get(extrasHeader))
		http.ServeContent(w, r, "", time.Now(), bytes.NewReader(f.data))
	}
}

type cutWriter struct {
	http.ResponseWriter
	left int
}

func (w *cutWriter) Write(p []byte) (int, error) {
	if w.left -= len(p); w.left < 0 {
		panic(http.ErrAbortHandler)
	}
	return w.ResponseWriter.Write(p)
}

func startFaultyService(t *testing.T) (*faultyService, s3Store) {
	service, dir := &faultyService{}, t.TempDir()
	server := httptest.NewServer(service)
	t.Cleanup(server.Close)
	credentials := filepath.Join(dir, "credentials")
	if err := os.WriteFile(credentials, []byte("[default]\naws_access_key_id = test\naws_secret_access_key = test\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := newS3Service("media", S3Config{Endpoint: server.URL, Bucket: "media", Credentials: credentials}, newSpoolSpace(dir, nil))
	s.verified.Store(true)
	return service, s.open(storeID{"shop", "files"})
}

func TestTransfersToServiceSurviveTransientFailures(t *testing.T) {
	t.Parallel()
	service, s := startFaultyService(t)
	data := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	put := func(o PutOptions, faults ...string) error {
		service.fail(faults...)
		_, err := s.Put(t.Context(), "a", struct{ io.Reader }{bytes.NewReader(data)}, int64(len(data)), o)
		return err
	}
	get := func(r *Range, faults ...string) ([]byte, error) {
		service.fail(faults...)
		_, body, err := s.Get(t.Context(), "a", GetOptions{Range: r})
		if err != nil {
			return nil, err
		}
		defer body.Close()
		return io.ReadAll(body)
	}
	if err := put(PutOptions{}, "cut", "throttle"); err != nil {
		t.Fatal(err)
	}
	if got, err := get(nil, "cut", "throttle", "cut", "cut", "cut", "cut"); err != nil || !bytes.Equal(got, data) {
		t.Errorf("a download that was cut has %d bytes: %v", len(got), err)
	}
	if got, err := get(&Range{7, 500_000}, "cut"); err != nil || !bytes.Equal(got, data[7:500_007]) {
		t.Errorf("a range that was cut has %d bytes: %v", len(got), err)
	}
	if _, err := get(nil, "cut", "replace"); !strings.Contains(fmt.Sprint(err), "replaced") {
		t.Errorf("a download went on with another version: %v", err)
	}
	create := PutOptions{OnlyIf: Conditions{NotMatch: []string{"*"}}}
	if err := put(create, "throttle"); err != nil {
		t.Errorf("a conditional write that was turned down: %v", err)
	}
	if err := put(create, "cut"); err == nil {
		t.Error("a conditional write with an unknown outcome was repeated")
	}
	if !s.spools.bytes.TryAcquire(maxSpooledBytes) {
		t.Fatal("an upload has kept its disk space")
	}
	if err := put(PutOptions{}, "throttle"); !strings.Contains(fmt.Sprint(err), "503") {
		t.Errorf("an upload without a copy: %v", err)
	}
}

func TestMovedObjectKeepsItsTimeAndEntityTag(t *testing.T) {
	t.Parallel()
	_, s := startFaultyService(t)
	s.moved = true
	before := &Object{ETag: strings.Repeat("a", 32) + "-3", Uploaded: 1_700_000_000_123}
	if _, err := s.Put(t.Context(), "a", strings.NewReader("x"), 1, PutOptions{original: before}); err != nil {
		t.Fatal(err)
	}
	if o, err := s.Head(t.Context(), "a"); err != nil || o.ETag != before.ETag || o.Uploaded != before.Uploaded || len(o.Custom) > 0 {
		t.Errorf("got %+v, %v", o, err)
	}
	if _, err := s.Put(t.Context(), "a", strings.NewReader("y"), 1, PutOptions{OnlyIf: Conditions{Match: []string{before.ETag}}}); err != nil {
		t.Errorf("a write on the condition of the earlier entity tag: %v", err)
	}
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestOnlyTheServicesDelayEndsARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		body, sender := io.Pipe()
		go func() {
			time.Sleep(time.Hour)
			sender.Close()
		}()
		hangs := roundTripFunc(func(r *http.Request) (*http.Response, error) {
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
			return nil, r.Context().Err()
		})
		began := time.Now()
		_, err := impatientTransport{hangs}.RoundTrip(httptest.NewRequest(http.MethodPut, "/a", body))
		if !errors.Is(err, errS3Unresponsive) || isTransient(err) || time.Since(began) != time.Hour+s3Patience {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}
