package blob_test

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/s3test"
	"github.com/perigee-edge/perigee/storage/blob"
)

// seaweed is a real S3 server with one bucket.
type seaweed struct {
	blob.S3Config
	client *minio.Client
}

func startSeaweed(t *testing.T) seaweed {
	server := s3test.Start(t)
	s := seaweed{server.S3Config, server.Client}
	if _, err := s.client.PutObject(t.Context(), s.Bucket, "other/secret", strings.NewReader(noise(0, chunk)), chunk, minio.PutObjectOptions{}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s seaweed) services() map[string]blob.S3Config {
	abroad := s.S3Config
	abroad.Region = "wdc"
	return map[string]blob.S3Config{"media": s.S3Config, "abroad": abroad}
}

func (s seaweed) names(t *testing.T, prefix string) (names []string) {
	for o := range s.client.ListObjectsIter(t.Context(), s.Bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
		names = append(names, o.Key)
	}
	return names
}

var inS3 = perigee.BlobStore{Store: "s3:media"}

func TestBlobStoresWorkOnRealS3Server(t *testing.T) {
	t.Parallel()
	s := startSeaweed(t)
	t.Run("FollowsTheAPI", func(t *testing.T) {
		w := newWorld(t, inS3, s.services(), "fra")
		checkAPI(t, w)
		g, large := guest{t, w, "fra"}, noise(1, 6<<20)
		if resp := g.send("PUT", "/large", unsized(large)); resp.StatusCode != 200 {
			t.Errorf("a large body without a length: %s", resp.Status)
		}
		g.want("GET", "/large", "", 200, large)
		if c := w.counters(); c.Objects+c.Bytes+c.Garbage != 0 {
			t.Errorf("the nodes have objects: %+v", c)
		}
	})
	t.Run("KeysStayInTheirStore", func(t *testing.T) {
		w := newWorld(t, inS3, s.services(), "fra")
		g, prefix := guest{t, w, "fra"}, "perigee/"+w.function+"/files/"
		for _, key := range []string{"../../../other/secret", "/../../../other/secret", "%2e%2e/%2e%2e/%2e%2e/other/secret"} {
			g.want("GET", "/?key="+url.QueryEscape(key), "", 404, "")
			g.want("PUT", "/?key="+url.QueryEscape(key), "mine", 200, "")
		}
		g.want("GET", "/?key="+url.QueryEscape(`..\..\..\other\secret`), "", 400, "backslash")
		long := strings.Repeat("é", 512)
		g.want("PUT", "/"+url.PathEscape(long), "mine", 400, "its name in S3")
		g.want("GET", "/?prefix="+url.QueryEscape(long), "", 200, `"objects":[]`)
		g.want("GET", "/?startAfter="+url.QueryEscape(long), "", 200, `"objects":[]`)
		g.want("PUT", "/plain/a.txt", "mine", 200, "")
		if names := s.names(t, prefix); len(names) != 4 || !slices.Contains(names, prefix+"plain/a.txt") {
			t.Errorf("the service has %q", names)
		}
		if _, err := s.client.PutObject(t.Context(), s.Bucket, prefix+"by-tool", strings.NewReader("theirs"), 6, minio.PutObjectOptions{}); err != nil {
			t.Fatal(err)
		}
		g.want("GET", "/by-tool", "", 200, "theirs")
	})
	t.Run("MoveLosesNoWrite", func(t *testing.T) { checkMoves(t, s) })
	t.Run("InterruptedMoveContinuesOrIsCanceled", func(t *testing.T) { checkInterruptedMoves(t, s) })
	t.Run("ChangesAreChecked", func(t *testing.T) { checkChanges(t, s) })
	t.Run("OutageIsReported", func(t *testing.T) {
		var down atomic.Bool
		target, _ := url.Parse(s.Endpoint)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if down.Load() {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
		}))
		defer server.Close()
		config := s.S3Config
		config.Endpoint = server.URL
		w := newWorld(t, inS3, map[string]blob.S3Config{"media": config}, "fra")
		g := guest{t, w, "fra"}
		g.want("PUT", "/a", "x", 200, "", "If-None-Match", "*")
		down.Store(true)
		g.want("GET", "/a", "", 503, "the S3 service media failed")
		wantWarning(w, "the S3 service media fails on fra")
		down.Store(false)
		g.want("GET", "/a", "", 200, "x")
		wantWarning(w, "")
	})
}

// wantWarning waits for a warning with a text, or for none if the text is "".
func wantWarning(w *world, text string) {
	w.t.Helper()
	poll.NoError(w.t, time.Minute, "the warning "+text, func() error {
		if all := strings.Join(w.node("fra").state.Groups.Report("").Warnings, "\n"); !strings.Contains(all, text) || (text == "" && all != "") {
			return fmt.Errorf("warnings: %s", all)
		}
		return nil
	})
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func checkMoves(t *testing.T, s seaweed) {
	w := newWorld(t, perigee.BlobStore{}, s.services(), "fra", "ams")
	g, large := guest{t, w, "ams"}, noise(1, 3*chunk)
	g.want("PUT", "/large", large, 200, "", options(`{"customMetadata":{"Owner":"zoë"}}`)...)
	g.want("PUT", "/both", "file", 200, "")
	_, h := g.want("GET", "/large", "", 200, large)
	uploaded := described(g, h).Uploaded
	for _, to := range []string{"s3:media", ""} {
		var moved atomic.Bool
		var writers sync.WaitGroup
		for i, node := range []perigee.NodeID{"fra", "ams"} {
			writers.Go(func() {
				g, prefix, want := guest{t, w, node}, fmt.Sprintf("%d-%d/", len(to), i), map[string]string{}
				for n, after := 0, 0; after < 3; n++ {
					if moved.Load() {
						after++
					}
					key, value, method := fmt.Sprint(prefix, n%23), fmt.Sprint(n), "PUT"
					if n%5 == 4 {
						method = "DELETE"
					}
					switch resp := g.send(method, "/"+key, strings.NewReader(value)); resp.StatusCode {
					case 200:
						want[key] = value
						g.want("GET", "/"+key, "", 200, value)
					case 204:
						delete(want, key)
					case 503: // a write to the service that overlaps the switch
						n--
					default:
						t.Errorf("%s %s: %s", method, key, resp.Status)
					}
					time.Sleep(20 * time.Millisecond)
				}
				if got := listAll(g, "prefix="+prefix); !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
					t.Errorf("after the move to %q: %q, want %v", to, got, want)
				}
				for key, value := range want {
					g.want("GET", "/"+key, "", 200, value)
				}
			})
		}
		err := w.node("ams").Move(t.Context(), w.function, "files", to, blob.MoveOptions{Progress: func(objects, _ int64) {
			if objects == 1 {
				time.Sleep(500 * time.Millisecond) // lets the writers change keys
			}
		}})
		moved.Store(true)
		writers.Wait()
		w.must(err)
		if _, h := g.want("GET", "/large", "", 200, large); described(g, h).Custom["Owner"] != "zoë" || described(g, h).ETag != md5Of(large) {
			t.Errorf("after the move to %q: %+v", to, described(g, h))
		}
		for range 2 { // the second listing uses what the first has read
			files := w.node("ams").Open(w.function, "files", nil)
			page, err := files.List(t.Context(), blob.ListOptions{Prefix: "large"})
			w.must(err)
			head, err := files.Head(t.Context(), "large")
			w.must(err)
			if page.Objects[0].Uploaded != uploaded || head.Uploaded != uploaded {
				t.Errorf("after the move to %q, the time %d is listed as %d and described as %d", to, uploaded, page.Objects[0].Uploaded, head.Uploaded)
			}
		}
		if c, names := w.counters(), s.names(t, "perigee/"+w.function+"/"); c.Location != to || (c.Objects == 0) != (to != "") || (len(names) == 0) != (to == "") {
			t.Errorf("after the move to %q, the nodes have %+v and the service has %q", to, c, names)
		}
		if to != "" { // a node that expects the embedded store passes on what it has read
			w.Stop("ams")
			w.start("ams")
			g.want("PUT", "/both/large", large, 200, md5Of(large)) // hides the key "both" from SeaweedFS's listings
			wantWarning(w, "is in s3:media, but its manifest says embedded")
		}
	}
	g.want("GET", "/both", "", 200, "file")
	g.want("GET", "/0-0", "", 404, "")
}

func checkInterruptedMoves(t *testing.T, s seaweed) {
	w := newWorld(t, perigee.BlobStore{}, s.services(), "fra")
	g := guest{t, w, "fra"}
	move := func(to string, o blob.MoveOptions) error {
		return w.node("fra").Move(t.Context(), w.function, "files", to, o)
	}
	interrupt := func() {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		wantError(t, w.node("fra").Move(ctx, w.function, "files", "s3:media", blob.MoveOptions{Progress: func(int64, int64) { cancel() }}), "repeat the command")
	}
	g.want("PUT", "/a", "one", 200, "")
	wantError(t, move("s3:abroad", blob.MoveOptions{}), "does not allow")
	interrupt()
	wantWarning(w, "is being moved")
	w.must(move("", blob.MoveOptions{}))
	if names := s.names(t, "perigee/"+w.function+"/"); len(names) > 0 {
		t.Errorf("a canceled move has left %q", names)
	}
	interrupt()
	g.want("DELETE", "/a", "", 204, "")
	g.want("PUT", "/b", "two", 200, "")
	g.want("POST", "/c?uploads", "", 200, "")
	wantError(t, move("s3:media", blob.MoveOptions{}), "--abort-uploads")
	w.must(move("s3:media", blob.MoveOptions{AbortUploads: true}))
	if got := listAll(g, "limit=9"); !slices.Equal(got, []string{"b"}) {
		t.Errorf("the keys are %q", got)
	}
	g.want("POST", "/c?uploads", "", 200, "")
	wantError(t, move("", blob.MoveOptions{}), "--abort-uploads")
}

func checkChanges(t *testing.T, s seaweed) {
	w := newWorld(t, perigee.BlobStore{}, s.services(), "fra", "wdc")
	guest{t, w, "fra"}.want("PUT", "/a", "x", 200, "")
	check := func(f func(*perigee.Manifest)) error { return w.node("wdc").CheckChange(t.Context(), w.revised(f)) }
	w.must(check(func(m *perigee.Manifest) { m.Blobs["new"] = inS3 }))
	wantError(t, check(func(m *perigee.Manifest) { m.Blobs["new"] = perigee.BlobStore{Store: "s3:abroad"} }), "in wdc, which the placement does not allow")
	wantError(t, check(func(m *perigee.Manifest) { m.Blobs["new"] = perigee.BlobStore{Store: "s3:typo"} }), "no S3 service named typo")
	wantError(t, check(func(m *perigee.Manifest) { m.Blobs["files"] = inS3 }), "perigee blob move "+w.function+" files --to s3:media")
	w.must(w.node("fra").Move(t.Context(), w.function, "files", "s3:media", blob.MoveOptions{}))
	w.must(check(func(m *perigee.Manifest) { m.Blobs["files"] = inS3 }))
	wantError(t, check(func(m *perigee.Manifest) { m.Placement.Forbid = []string{"fra"} }), "in fra, which the placement does not allow")
}

func TestServiceThatIgnoresConditionsIsRefused(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if w.Header().Set("Etag", `"1"`); r.Method == http.MethodDelete {
			w.WriteHeader(http.StatusNoContent)
		}
	}))
	t.Cleanup(server.Close)
	file := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(file, []byte("[default]\naws_access_key_id = a\naws_secret_access_key = b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	w := newWorld(t, inS3, map[string]blob.S3Config{"media": {Endpoint: server.URL, Bucket: "media", Region: "fra", Credentials: file}}, "fra")
	wantError(t, w.node("fra").CheckChange(t.Context(), w.revised(func(m *perigee.Manifest) { m.Blobs["new"] = inS3 })), "ignores If-Match")
	guest{t, w, "fra"}.want("PUT", "/a", "x", 503, "ignores If-Match", "If-None-Match", "*")
	wantWarning(w, "ignores If-Match")
}

func TestMissingServiceIsReported(t *testing.T) {
	t.Parallel()
	w := newWorld(t, inS3, nil, "fra")
	guest{t, w, "fra"}.want("GET", "/a", "", 503, "s3_services")
	wantWarning(w, "node fra has no S3 service named media")
}
