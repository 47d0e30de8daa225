package project

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// A node that is cut off for a moment shows which reads are local: only those succeed, and they miss the latest write.
func TestGuestsReadSQLLocallyUnlessTheirCookieIsNewer(t *testing.T) {
	need.Long(t)
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"}, NoLatency: true,
		Regions: []perigee.Region{"fra", "ams", "par"}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	s := objectSession{&session{t: t, cluster: cluster}}
	inputs.Tree(t, "../../guest")
	guest, err := filepath.Abs("../../guest")
	s.check(err)
	archive, err := txtar.ParseFile("testdata/localreads/counters.txtar")
	s.check(err)
	tree := files{}
	for _, f := range archive.Files {
		tree[f.Name] = strings.ReplaceAll(string(f.Data), "$GUEST", filepath.ToSlash(guest))
	}
	s.dir = tree.write(t)

	var primary, reader *devcluster.Member
	for _, dir := range []string{"go", "python", "front", "javascript"} {
		s.deploy(dir, "")
		if dir != "front" { // it calls the previous function
			var others []*devcluster.Member
			primary, others = s.awaitVoters()
			reader = others[0]
		}
		poll.NoError(t, 3*time.Minute, "a local read in "+dir, func() error { return s.checkLocalRead(primary, reader) })
	}

	poll.NoError(t, time.Minute, "a first-primary session", func() error {
		atPrimary, _, err := s.count(reader, http.MethodGet, "/primary", nil, time.Minute)
		if err == nil && atPrimary != 1 {
			t.Error("a copy has answered a first-primary session")
		}
		return err
	})
	for path, want := range map[string]int{"/nothing": 0, "/object": 1} {
		poll.NoError(t, time.Minute, "a POST to "+path, func() error {
			_, cookies, err := s.count(reader, http.MethodPost, path, nil, time.Minute)
			if err == nil && len(cookies) != want {
				return fmt.Errorf("it has set the cookies %v, want %d", cookies, want)
			}
			return err
		})
	}

	// A GET starts on the copy, and may still write.
	s.function = "python-counter"
	for _, path := range []string{"/atomic", "/cursor"} {
		poll.NoError(t, time.Minute, "a write at "+path, func() error {
			before, _, err := s.count(reader, http.MethodPost, "/", nil, time.Minute)
			if err != nil {
				return err
			}
			if n, _, _ := s.count(reader, http.MethodGet, "/", nil, time.Minute); n != before {
				return fmt.Errorf("the copy has %d", n)
			}
			after, cookies, err := s.count(reader, http.MethodGet, path, nil, time.Minute)
			if err == nil && (after != before+1 || len(cookies) != 1) {
				t.Errorf("%s: %d follows %d, with the cookies %v", path, after, before, cookies)
			}
			return err
		})
	}
}

// checkLocalRead returns an error if it is worth trying again, as when the reader's copy is not confirmed yet.
func (s objectSession) checkLocalRead(primary, reader *devcluster.Member) error {
	const brief = 500 * time.Millisecond
	if _, _, err := s.count(reader, http.MethodGet, "/", nil, time.Minute); err != nil {
		return err
	}
	time.Sleep(time.Second) // the copy is confirmed this often
	s.cluster.SetPartitioned(reader.Region(), true)
	defer s.cluster.SetPartitioned(reader.Region(), false)
	written, cookies, err := s.count(primary, http.MethodPost, "/", nil, 2*brief)
	if err != nil {
		return err
	}
	if len(cookies) != 1 || cookies[0].MaxAge != 10 {
		s.t.Fatalf("%s: a write has set the cookies %v", s.function, cookies)
	}
	old, _, err := s.count(reader, http.MethodGet, "/", nil, brief)
	if err != nil || old >= written {
		return fmt.Errorf("read %d after %d was written: %v", old, written, err)
	}
	if n, _, err := s.count(reader, http.MethodGet, "/", cookies, brief); err == nil {
		s.t.Fatalf("%s: read %d with the cookie of %d", s.function, n, written)
	}
	s.cluster.SetPartitioned(reader.Region(), false)
	n, _, err := s.count(reader, http.MethodGet, "/", cookies, time.Minute)
	if err == nil && n < written {
		s.t.Fatalf("%s: read %d with the cookie of %d", s.function, n, written)
	}
	return err
}

// count returns the value of a counter that runs on a node, and the cookies of the response.
func (s objectSession) count(m *devcluster.Member, method, path string, cookies []*http.Cookie, timeout time.Duration) (int, []*http.Cookie, error) {
	client := s.cluster.Client(m)
	defer client.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(s.t.Context(), timeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, "https://"+s.function+".localhost"+path, nil)
	s.check(err)
	r.Header.Set("Perigee-Prefer-Region", string(m.Region()))
	for _, c := range cookies {
		r.AddCookie(c)
	}
	resp, err := client.Do(r)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if receipt, _ := edgeproxy.ReceiptOf(resp.Header); err != nil || resp.StatusCode != http.StatusOK || receipt.Region != m.Region() {
		return 0, nil, fmt.Errorf("%s in %s: %q, %v", resp.Status, receipt.Region, body, err)
	}
	n, err := strconv.Atoi(string(body))
	if err != nil {
		s.t.Fatalf("%s: the guest has seen a cookie: %q", s.function, body)
	}
	call := map[string]string{"go-counter": "sql main", "js-counter": "sql main", "python-counter": "transaction main", "front": "function python-counter"}[s.function]
	if timing := resp.Header.Get("Server-Timing"); !strings.Contains(timing, call) {
		s.t.Errorf("%s: the parts lack %q: %s", s.function, call, timing)
	}
	return n, resp.Cookies(), nil
}
