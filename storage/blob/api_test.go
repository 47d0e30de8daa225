package blob_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/blob"
)

func TestEmbeddedStoreFollowsTheAPI(t *testing.T) {
	t.Parallel()
	checkAPI(t, newWorld(t, perigee.BlobStore{}, nil, "fra"))
}

// checkAPI tests what both implementations have in common.
func checkAPI(t *testing.T, w *world) {
	for name, check := range map[string]func(guest){
		"objects": checkObjects, "ranges": checkRanges, "conditions": checkConditions, "failed uploads": checkFailedUploads,
		"listing": checkListing, "unusual keys": checkUnusualKeys, "multipart": checkMultipart, "invalid requests": checkInvalidRequests,
	} {
		t.Run(name, func(t *testing.T) { check(guest{t, w, "fra"}) })
	}
}

func options(json string) []string { return []string{blob.Header, url.PathEscape(json)} }

func described(g guest, h http.Header) blob.Object {
	g.Helper()
	text, _ := url.PathUnescape(h.Get(blob.Header))
	return decode[blob.Object](g.T, text)
}

func checkObjects(g guest) {
	for _, size := range []int{0, 1, chunk, chunk + 1, 3*chunk + 7} {
		data := noise(1, size)
		g.want("PUT", "/sized", data, 200, `"etag":"`+md5Of(data))
		if resp := g.send("PUT", "/unsized", unsized(data)); resp.StatusCode != 200 {
			g.Errorf("a body of %d bytes without a length: %s", size, resp.Status)
		}
		for _, key := range []string{"/sized", "/unsized"} {
			if got, h := g.want("GET", key, "", 200, ""); got != data || described(g, h).Size != int64(size) || h.Get("Etag") != `"`+md5Of(data)+`"` {
				g.Errorf("%s of %d bytes: got %d bytes and %v", key, size, len(got), h)
			}
		}
	}
	sum := fmt.Sprintf("%x", sha256.Sum256([]byte("hi")))
	want := blob.Metadata{
		HTTP:      blob.HTTPMetadata{ContentType: "text/plain", ContentEncoding: "gzip", ContentDisposition: `attachment; filename="a b"`, CacheControl: "no-store", ContentLanguage: "de", CacheExpiry: 2e12},
		Custom:    map[string]string{"uploadedBy": "zoë", "plain": "a b", "perigee": "x", "empty": ""},
		Checksums: map[string]string{"md5": md5Of("hi"), "sha256": sum},
	}
	g.want("PUT", "/m", "hi", 200, "", options(`{"httpMetadata":{"contentType":"text/plain","contentEncoding":"gzip","contentDisposition":"attachment; filename=\"a b\"",
		"cacheControl":"no-store","contentLanguage":"de","cacheExpiry":2000000000000},
		"customMetadata":{"uploadedBy":"zoë","plain":"a b","perigee":"x","empty":""},"checksums":{"sha256":"`+strings.ToUpper(sum)+`"}}`)...)
	for _, method := range []string{"GET", "HEAD"} {
		if _, h := g.want(method, "/m", "", 200, ""); !reflect.DeepEqual(described(g, h).Metadata, want) || h.Get("Content-Encoding") != "" {
			g.Errorf("%s: %+v, want %+v", method, described(g, h).Metadata, want)
		}
	}
	g.want("GET", "/?prefix=m&include=customMetadata", "", 200, `"uploadedBy":"zoë"`)
	if _, h := g.want("HEAD", "/sized", "", 200, ""); described(g, h).HTTP != (blob.HTTPMetadata{}) {
		g.Errorf("an object without metadata has %+v", described(g, h).HTTP)
	}
	g.want("POST", "/?delete", `["sized","missing","m"]`, 204, "")
	g.want("DELETE", "/unsized", "", 204, "")
	g.want("DELETE", "/unsized", "", 204, "")
	for _, key := range []string{"/sized", "/unsized", "/m"} {
		g.want("GET", key, "", 404, "")
	}
}

func checkRanges(g guest) {
	const size = 4*chunk + 10
	data := noise(2, size)
	g.want("PUT", "/ranges", data, 200, "")
	for header, want := range map[string][2]int{
		"0-0": {0, 1}, "-5": {size - 5, size}, "-99999999": {0, size}, "5-": {5, size}, "262140-786440": {262140, 786441}, "1048580-99999999": {1048580, size},
	} {
		got, h := g.want("GET", "/ranges", "", 206, "", "Range", "bytes="+header)
		if got != data[want[0]:want[1]] || h.Get("Content-Range") != fmt.Sprintf("bytes %d-%d/%d", want[0], want[1]-1, size) {
			g.Errorf("bytes=%s: %d bytes, %s", header, len(got), h.Get("Content-Range"))
		}
	}
	g.want("GET", "/ranges", "", 416, "", "Range", fmt.Sprintf("bytes=%d-", size))
	g.want("GET", "/ranges", "", 416, "", "Range", "bytes=-0")
	g.want("GET", "/ranges", "", 200, data, "Range", "bytes=0-1,5-6")
}

func checkConditions(g guest) {
	one, future := `"`+md5Of("one")+`"`, time.Now().Add(time.Hour).UTC().Format(http.TimeFormat)
	g.want("PUT", "/c", "zero", 412, "", "If-Match", "*")
	g.want("PUT", "/c", "zero", 412, "", "If-Match", one)
	g.want("PUT", "/c", "one", 200, "", "If-None-Match", "*")
	_, h := g.want("GET", "/c", "", 304, "", "If-None-Match", `"x", W/`+one)
	g.want("GET", "/c", "", 304, "", "If-Modified-Since", h.Get("Last-Modified"))
	g.want("GET", "/c", "", 200, "one", "If-Unmodified-Since", h.Get("Last-Modified"))
	g.want("GET", "/c", "", 200, "one", "If-None-Match", `"x"`, "If-Modified-Since", future)
	g.want("GET", "/c", "", 412, "", "If-Match", "W/"+one)
	g.want("PUT", "/c", "two", 412, "", "If-Modified-Since", future)
	g.want("PUT", "/c", noise(3, 2*chunk), 412, "", "If-Match", `"`+md5Of("other")+`"`)
	g.want("PUT", "/c", "two", 200, "", "If-Match", `"x", `+one)
	g.want("PUT", "/c", "three", 412, "", "If-Match", one)
	g.want("GET", "/c", "", 200, "two")

	var racers sync.WaitGroup
	var winners atomic.Int32
	for i := range 6 {
		racers.Go(func() {
			switch resp := g.send("PUT", "/lock", strings.NewReader(noise(byte(i), chunk+1)), "If-None-Match", "*"); resp.StatusCode {
			case 200:
				winners.Add(1)
			case 412:
			default:
				g.Errorf("a racer got %s", resp.Status)
			}
		})
	}
	if racers.Wait(); winners.Load() != 1 {
		g.Errorf("%d racers have created the key", winners.Load())
	}
}

func checkFailedUploads(g guest) {
	g.want("PUT", "/kept", "old", 200, "")
	s, large := g.w.store(g.node), noise(4, 3*chunk)
	for _, data := range []string{"new", large} {
		g.want("PUT", "/kept", data, 400, "sha256 checksum", options(`{"checksums":{"sha256":"`+strings.Repeat("0", 64)+`"}}`)...)
		for _, off := range []int64{-1, 1} {
			if _, err := s.Put(g.Context(), "kept", strings.NewReader(data), int64(len(data))+off, blob.PutOptions{}); err == nil || !strings.Contains(err.Error(), "Content-Length") {
				g.Errorf("a length that is off by %d: %v", off, err)
			}
		}
		if resp := g.send("PUT", "/kept", io.MultiReader(strings.NewReader(data), readerFunc(func() error { return errors.New("gone") }))); resp.StatusCode != 400 {
			g.Errorf("a client that disappears: %s", resp.Status)
		}
	}
	g.want("GET", "/kept", "", 200, "old")
	if c := g.w.counters(); c.Pending != 0 {
		g.Errorf("failed uploads still count with %d bytes", c.Pending)
	}
}

// listAll follows the cursors, and returns the sorted keys and prefixes.
func listAll(g guest, query string) (names []string) {
	g.Helper()
	for cursor := ""; ; {
		text, _ := g.want("GET", "/?"+query+"&cursor="+url.QueryEscape(cursor), "", 200, "")
		page := decode[blob.Page](g.T, text)
		for _, o := range page.Objects {
			names = append(names, o.Key)
		}
		if names, cursor = append(names, page.Prefixes...), page.Cursor; cursor == "" {
			return slices.Sorted(slices.Values(names))
		}
	}
}

func checkListing(g guest) {
	for _, key := range strings.Fields("l/a l/b/1 l/b/2 l/b/x/3 l/c l/d/1 l/e l/ä lx") {
		g.want("PUT", "/"+key, key, 200, "")
	}
	g.want("GET", "/l/b", "", 404, "") // a folder is no object
	g.want("HEAD", "/l/b", "", 404, "")
	g.want("DELETE", "/l/b", "", 204, "")
	g.want("POST", "/?delete", `["l","l/d"]`, 204, "")
	for query, want := range map[string]string{
		"prefix=l/":                "l/a l/b/1 l/b/2 l/b/x/3 l/c l/d/1 l/e l/ä",
		"prefix=l/&delimiter=/":    "l/a l/b/ l/c l/d/ l/e l/ä",
		"prefix=l/b&delimiter=/":   "l/b/",
		"prefix=l/b/&delimiter=/":  "l/b/1 l/b/2 l/b/x/",
		"prefix=l/&startAfter=l/c": "l/d/1 l/e l/ä",
		"prefix=none":              "",
	} {
		for _, limit := range []string{"1", "2", "1000"} {
			if got := strings.Join(listAll(g, query+"&limit="+limit), " "); got != want {
				g.Errorf("%s with limit %s: %s, want %s", query, limit, got, want)
			}
		}
	}
}

func checkUnusualKeys(g guest) {
	keys := []string{"u/%2e%2e/x", "u/.", "u/..", "u/..../x", "u/.../../x", "u//x", "u/a b+c?d#e&f=", "u/folder/", "u/x"}
	for _, key := range keys {
		g.want("PUT", "/?key="+url.QueryEscape(key), key, 200, "")
	}
	for _, key := range keys {
		if got, _ := g.want("GET", "/?key="+url.QueryEscape(key), "", 200, ""); got != key {
			g.Errorf("%s has the data of %s", key, got)
		}
	}
	if got := listAll(g, "prefix=u/"); !slices.Equal(got, keys) {
		g.Errorf("the keys are %q", got)
	}
	if got := listAll(g, "prefix=u/..&delimiter=/"); !slices.Equal(got, []string{"u/..", "u/..../", "u/.../"}) {
		g.Errorf("the keys that start with u/.. are %q", got)
	}
}

func checkMultipart(g guest) {
	start := func() string {
		text, _ := g.want("POST", "/film?uploads", "", 200, "", "Content-Type", "video/mp4")
		return "/film?uploadId=" + url.QueryEscape(decode[map[string]string](g.T, text)["uploadId"])
	}
	upload, first, last := start(), noise(5, 5<<20+3), noise(6, 1000)
	part := func(number, data string) string {
		text, _ := g.want("PUT", upload+"&partNumber="+number, data, 200, "")
		return text
	}
	three, small, unused := part("3", last), part("1", "small"), part("7", "unused")
	if g.w.counters().Location == "" { // SeaweedFS accepts small parts
		g.want("POST", upload, "["+small+","+three+"]", 400, "5 MiB")
	}
	one := part("1", first)
	g.want("GET", "/film", "", 404, "")
	g.want("POST", upload, "["+one+","+one+"]", 400, "listed twice")
	g.want("POST", upload, "["+one+","+strings.Replace(unused, ":7", ":8", 1)+"]", 400, "does not exist")
	g.want("POST", upload, "["+three+","+one+"]", 200, fmt.Sprintf(`"size":%d`, len(first+last)))
	if got, h := g.want("GET", "/film", "", 200, ""); got != first+last || h.Get("Content-Type") != "video/mp4" || !strings.HasSuffix(h.Get("Etag"), `-2"`) {
		g.Errorf("%d bytes, %v", len(got), h)
	}
	g.want("GET", "/film", "", 206, (first + last)[len(first)-10:len(first)+10], "Range", fmt.Sprintf("bytes=%d-%d", len(first)-10, len(first)+9))

	upload = start()
	part("1", "x")
	g.want("DELETE", upload, "", 204, "")
	g.want("PUT", upload+"&partNumber=2", "x", 400, "does not exist")
	g.want("HEAD", "/film", "", 200, "")
	if c := g.w.counters(); c.Pending != 0 {
		g.Errorf("%d bytes are pending", c.Pending)
	}
}

func checkInvalidRequests(g guest) {
	g.want("PUT", "/"+strings.Repeat("k", 1025), "", 400, "1024 bytes")
	g.want("PUT", "/?key=", "", 400, "invalid key")
	g.want("PUT", "/%ff", "", 400, "UTF-8")
	g.want("PUT", "/a?b", "", 400, "unknown parameter")
	g.want("PATCH", "/a", "", 400, "unsupported request")
	g.want("DELETE", "/a", "", 400, "conditions", "If-Match", "*")
	g.want("GET", "/?limit=1001", "", 400, "invalid limit")
	g.want("GET", "/?cursor=x", "", 400, "invalid cursor")
	g.want("PUT", "/a", "", 400, "unknown field", options(`{"ttl":1}`)...)
	g.want("PUT", "/a", "", 400, "unknown checksum", options(`{"checksums":{"crc":"00"}}`)...)
	g.want("PUT", "/a", "", 400, "limit is 8192", options(`{"customMetadata":{"a":"`+strings.Repeat("x", 8192)+`"}}`)...)
}
