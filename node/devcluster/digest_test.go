package devcluster_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/testprog"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// examples/digest collects notes from a queue and emails them on a schedule. A failed email is sent later, and only
// triggers can reach these paths.
func TestDigestExampleEmailsQueuedNotesOnSchedule(t *testing.T) {
	need.Long(t)
	need.Loopback(t, "127.0.22.1")
	t.Parallel()
	type mail struct{ To, Subject, Text, key string }
	mails, broken := make(chan mail, 10), true
	service := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if broken { // requests arrive sequentially
			broken = false
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		m := mail{key: r.Header.Get("Idempotency-Key")}
		if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
			t.Error(err)
		}
		mails <- m
	}))
	l, err := net.Listen("tcp", "127.0.22.1:0")
	if err != nil {
		t.Fatal(err)
	}
	service.Listener.Close()
	service.Listener = l
	service.Start()
	defer service.Close()

	f := startWith(t, devcluster.Config{NoLatency: true, Regions: []perigee.Region{"fra", "ams"}, OutboundAllow: []string{"127.0.22.1"}})
	m, archive := digest(t, service.URL)
	deploy(t, f, m, archive)
	client := f.Client(f.Members()[1])
	defer client.CloseIdleConnections()
	ask := func(method, path, body string) (int, string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, "https://digest.localhost"+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set(edgeproxy.HeaderTrigger, "cron")
		resp, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, string(b)
	}
	for _, note := range []string{"milk", "Brötchen"} {
		if status, body := ask("POST", "/notes", note); status != http.StatusAccepted {
			t.Fatal(status, body)
		}
	}
	if status, body := ask("POST", "/nightly", ""); status != http.StatusForbidden {
		t.Errorf("a client asks for the digest: %d %s", status, body)
	}
	eventually(t, time.Minute, "the notes were collected", func() error {
		if status, page := ask("GET", "/", ""); !strings.Contains(page, "- milk\n") || !strings.Contains(page, "- Brötchen\n") {
			return fmt.Errorf("%d %s", status, page)
		}
		return nil
	})
	nightly := func(want int) {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://perigee/nightly", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set(edgeproxy.HeaderTrigger, perigee.TriggerCron)
		resp, err := f.Operator().Invoke(t.Context(), "digest", r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("the schedule was answered %d, want %d", resp.StatusCode, want)
		}
	}
	nightly(http.StatusServiceUnavailable)
	nightly(http.StatusOK)
	got := <-mails
	if got.To != "team@example.com" || got.Subject != "2 notes" || !strings.Contains(got.Text, "- milk\n") || got.key == "" {
		t.Errorf("mail %+v", got)
	}
	if _, page := ask("GET", "/", ""); !strings.HasSuffix(page, "Since then:\n") {
		t.Errorf("after the digest: %s", page)
	}

	t.Run("10000 notes", func(t *testing.T) {
		need.VeryLong(t)
		const total, writers = 10_000, 16 // concurrent writes share their commits
		var writes sync.WaitGroup
		for first := range writers {
			writes.Go(func() {
				for i := first; i < total; i += writers {
					r := httptest.NewRequest(http.MethodPut, fmt.Sprint("/k", i), strings.NewReader(fmt.Sprint(i)))
					r.RequestURI = ""
					resp, err := f.Operator().Bucket(t.Context(), "digest", "notes", r)
					if err != nil {
						t.Error(err)
						return
					}
					resp.Body.Close()
				}
			})
		}
		if writes.Wait(); t.Failed() {
			return
		}
		if status, page := ask("GET", "/", ""); status != http.StatusOK {
			t.Errorf("page: %d %s", status, page)
		}
		nightly(http.StatusOK)
		for mailed := map[string]string{}; len(mailed) < total; {
			select {
			case m := <-mails:
				for note := range strings.Lines(m.Text) {
					if key, ok := mailed[note]; ok && key != m.key {
						t.Fatalf("%q is in two different emails", note)
					}
					mailed[note] = m.key
				}
			case <-time.After(2 * time.Minute):
				t.Fatalf("only %d notes were mailed", len(mailed))
			}
		}
		eventually(t, time.Minute, "all notes are deleted", func() error {
			if _, page := ask("GET", "/", ""); !strings.HasSuffix(page, "Since then:\n") {
				return errors.New("the page still lists notes")
			}
			return nil
		})
	})
}

// digest builds the example with the given mail service.
func digest(t *testing.T, service string) (*perigee.Manifest, *bundle.Archive) {
	t.Helper()
	example, dir := filepath.Join("..", "..", "examples", "digest"), t.TempDir()
	m, err := bundle.LoadManifest(example)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, m.Wasm), testprog.Build(t, testprog.Reactor, example, "."), 0o644); err != nil {
		t.Fatal(err)
	}
	m.Env["MAIL_URL"], m.Outbound = service, []string{service}
	archive, err := bundle.Pack(dir, m)
	if err != nil {
		t.Fatal(err)
	}
	return m, archive
}
