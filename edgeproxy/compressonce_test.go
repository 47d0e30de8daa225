package edgeproxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/cache"
)

var fileHeaders = []string{"Etag", `"v1"`, "Last-Modified", "yesterday"}

// fetchCompressed checks the body of a response, and reports whether it needed a compressor.
func fetchCompressed(t *testing.T, p *Proxy, coding, want string, fields ...string) (compressed bool) {
	t.Helper()
	p.encoders = newEncoderPool()
	for c := range p.encoders.pools {
		p.encoders.pools[c].New = func() any { compressed = true; return nil }
	}
	time.Sleep(time.Second)
	rec := fetched(p, "GET", "/", append(fields, "Accept-Encoding", coding)...)
	if rec.Header().Get("Content-Encoding") != coding || decoded(t, coding, rec.Body.Bytes()) != want {
		t.Errorf("%s: wrong response with the headers %v", coding, rec.Header())
	}
	equal(t, "reserved for encoders", p.encoders.bytesInUse.Load(), 0)
	equal(t, "reserved for recording", p.responseCache.bufferedFillBytes.Load(), 0)
	return compressed
}

func TestOnlySharedFilesAreCompressedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		response, request []string
		once              bool
	}{
		"file":             {once: true},
		"with a cookie":    {request: []string{"Cookie", "a=b"}, once: true},
		"with credentials": {request: []string{"Authorization", "Bearer a"}},
		"private":          {response: []string{"Cache-Control", "private"}},
		"no-store":         {response: []string{"Cache-Control", "no-store"}},
		"computed page":    {response: []string{"Last-Modified", ""}},
		"stream":           {response: []string{"Content-Length", ""}},
	} {
		synctest.Test(t, func(t *testing.T) {
			guest, text := page(5000, append(fileHeaders, c.response...)...)
			p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(guest), newHops())
			for round := range 2 {
				for _, coding := range []string{"zstd", "br", "gzip"} {
					equal(t, fmt.Sprint(name, ", ", coding, round), fetchCompressed(t, p, coding, text, c.request...), round == 0 || !c.once)
				}
			}
		})
	}
}

func TestCachedPageIsCompressedOnceForEachVariant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, guest, _ := cachedProxy(t, perigee.Cache{Headers: []string{"X-Word"}}, "Cache-Control", "max-age=60", "Content-Type", "text/plain", "Etag", `"v1"`)
		guest.handler = func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("If-None-Match") != "" {
				w.WriteHeader(http.StatusNotModified)
				return
			}
			fmt.Fprint(w, strings.Repeat(r.Header.Get("X-Word"), 1000))
		}
		for i, step := range []string{"miss", "first hit", "second hit", "revalidated"} {
			if step == "revalidated" {
				time.Sleep(time.Minute)
			}
			for _, word := range []string{"one", "two"} {
				compressed := fetchCompressed(t, p, "gzip", strings.Repeat(word, 1000), "X-Word", word)
				if step != "first hit" { // The miss may have been streamed, or served from its finished entry.
					equal(t, step, compressed, i == 0)
				}
			}
		}
	})
}

func TestWrongETagDoesNotChangeCompressedResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var end string
		begin, text := page(5000, append(fileHeaders, "Content-Length", "5003")...)
		p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(w http.ResponseWriter, r *http.Request) {
			begin(w, r)
			fmt.Fprint(w, end)
			w.(http.Flusher).Flush()
		}), newHops())
		for _, step := range [][2]string{{"gzip", "ann"}, {"br", "bob"}, {"br", "ann"}, {"gzip", "bob"}, {"gzip", "eve"}, {"gzip", "eve"}} {
			end = step[1]
			fetchCompressed(t, p, step[0], text+end)
		}
		equal(t, "compressed after the file has settled", fetchCompressed(t, p, "gzip", text+end), false)
	})
}

func TestFlushedPartOfKnownFileIsNotHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rec *httptest.ResponseRecorder
		begin, text := page(5000, append(fileHeaders, "Content-Length", "5003")...)
		p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(w http.ResponseWriter, r *http.Request) {
			begin(w, r)
			if rec != nil {
				w.(http.Flusher).Flush()
				equal(t, "sent before the end", rec.Body.Len() > 0, true)
			}
			fmt.Fprint(w, "end")
		}), newHops())
		fetchCompressed(t, p, "gzip", text+"end")
		rec = httptest.NewRecorder()
		p.ServeHTTP(rec, asking("GET", "gzip"))
		equal(t, "body", decoded(t, "gzip", rec.Body.Bytes()), text+"end")
	})
}

func TestCopiesOfFilesObeyPurgesAndHardRules(t *testing.T) {
	key := cache.Key{Function: "hello", Scheme: fileCopyScheme, Host: testHost, Target: `"v1"5000`}
	for name, change := range map[string]func(*world){
		"unrelated": func(w *world) { w.purge(1, perigee.PurgeMatch{Function: "other"}) },
		"host":      func(w *world) { w.purge(1, perigee.PurgeMatch{Host: testHost}) },
		"tag":       func(w *world) { w.purge(1, perigee.PurgeMatch{Function: "hello", Tag: "one"}) },
		"pin": func(w *world) {
			w.change(func(m *perigee.Manifest) { m.Placement.Pin = append(m.Placement.Pin, "wdc") })
		},
		"pin that exempts cached pages": func(w *world) {
			w.change(func(m *perigee.Manifest) {
				m.Placement.Pin, m.Placement.PinExempt, m.Cache.Enabled = append(m.Placement.Pin, "wdc"), []string{perigee.ExemptCache}, true
			})
		},
	} {
		for _, duringResponse := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				var p *Proxy
				w := newWorld("fra-1")
				file, text := page(5000, fileHeaders...)
				p = newProxy(t, w, "fra-1", newLocal(func(rw http.ResponseWriter, r *http.Request) {
					file(rw, r)
					if duringResponse {
						change(w)
						p.ObeyPurges()
					}
				}), newHops())
				fetchCompressed(t, p, "gzip", text)
				if !duringResponse {
					change(w)
					p.ObeyPurges()
				}
				equal(t, fmt.Sprint(name, ", ", duringResponse), p.responseCache.store.Lookup(key) != nil, name == "unrelated" && !duringResponse)
			})
		}
	}
}

func TestForwardedFileIsNotKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		text := strings.Repeat("a", 5000)
		there := newHops().on("wdc-1", func(*http.Request) (*http.Response, perigee.Load, error) {
			resp := response(200, int64(len(text)), strings.NewReader(text))
			resp.Header.Set("Content-Type", "text/plain")
			resp.Header.Set("Etag", `"v1"`)
			resp.Header.Set("Last-Modified", "yesterday")
			return resp, perigee.Load{Slots: 4}, nil
		})
		p := newProxy(t, newWorld("fra-1:absent", "wdc-1"), "fra-1", failing(nil), there)
		fetchCompressed(t, p, "gzip", text)
		equal(t, "functions in the cache", len(p.responseCache.store.Functions()), 0)
	})
}
