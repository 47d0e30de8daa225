package s3api

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

// client sends the requests of a guest with the store files. Package internal/test/protocols has the tests with real ones.
type client struct {
	testing.TB
	server *Server
}

func newClient(t testing.TB) client {
	m := perigee.Manifest{Name: "shop", Blobs: map[string]perigee.BlobStore{"files": {Size: perigee.MiB}}}
	c, cluster := client{TB: t}, storagetest.New(t, m, "fra")
	node := cluster.Start("fra", func(groups *group.Service) func() {
		c.server = ForGuest(blob.New(blob.Config{Groups: groups, Self: viewtest.Claims("fra"), View: cluster.View}), &m)
		return nil
	})
	if err := node.Groups.Found(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	return c
}

// want checks the status, and that the headers or the body contain a text. It returns both.
func (c client) want(method, target, body string, status int, text string, header ...string) string {
	c.Helper()
	sent := strings.NewReader(body)
	r := httptest.NewRequest(method, "http://files.blob.s3.internal"+target, sent)
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	resp, _ := c.server.RoundTrip(r) // it never fails
	defer resp.Body.Close()
	if sent.Len() > 0 {
		c.Errorf("%s %s is answered before the client has sent its body", method, target)
	}
	data, err := io.ReadAll(resp.Body)
	got := fmt.Sprint(resp.Header, string(data))
	if err != nil || resp.StatusCode != status || !strings.Contains(got, text) {
		c.Errorf("%s %s %q: %d %s, %v; want %d %s", method, target, header, resp.StatusCode, got, err, status, text)
	}
	return got
}

func TestDamagedOrUnsupportedWriteChangesNothing(t *testing.T) {
	c := newClient(t)
	chunked := []string{"Content-Encoding", "gzip, aws-chunked", "X-Amz-Decoded-Content-Length", "9", "X-Amz-Trailer", "x-amz-checksum-crc64nvme", "X-Amz-Meta-By", "me"}
	const body = "4;chunk-signature=0\r\n1234\r\n5\r\n56789\r\n0\r\nx-amz-checksum-crc64nvme:rosUhgp5mIg=\r\n\r\n"
	c.want("PUT", "/a", body, 200, "rosUhgp5mIg=", chunked...)
	c.want("PUT", "/a", strings.Replace(body, "1234", "4321", 1), 400, "BadDigest", chunked...)
	for cut := range strings.LastIndex(body, "=") {
		c.want("PUT", "/a", body[:cut], 400, "nothing was written", chunked...)
	}
	c.want("PUT", "/a", "", 400, "XAmzContentSHA256Mismatch", headerPayloadHash, "00")
	c.want("PUT", "/a", "x", 412, "PreconditionFailed", "If-None-Match", "*")
	c.want("PUT", "/a", strings.Repeat("x", 2<<20), 507, "QuotaExceeded")
	c.want("PUT", "/a", "", 404, "NoSuchBucket", copySource, "other/a")
	for _, query := range []string{"acl", "tagging", "partNumber=1", "versionId=1", "x-amz-acl=public-read"} {
		c.want("PUT", "/a?"+query, "x", 501, "NotImplemented")
		c.want("DELETE", "/a?"+query, "", 501, "NotImplemented")
	}
	for _, name := range []string{"X-Amz-Server-Side-Encryption", "X-Amz-Write-Offset-Bytes", "X-Amz-Tagging", "X-Amz-Checksum-Other"} {
		c.want("PUT", "/a", "x", 501, "NotImplemented", name, "1")
	}
	c.want("DELETE", "/a", "", 501, "NotImplemented", "If-Match", `"other"`)
	c.want("GET", "/a", "", 200, "x-amz-meta-by:[me]]123456789")
	c.want("HEAD", "/a", "", 200, "Content-Encoding:[gzip]")
}

func TestCopyOntoItselfMustReplaceTheMetadata(t *testing.T) {
	c := newClient(t)
	c.want("PUT", "/a", "", 404, "NoSuchKey", copySource, "files/a")
	c.want("PUT", "/a", "tea", 200, "")
	for _, source := range []string{"files/a", "/files/%61", "files/a?versionId=null"} {
		c.want("PUT", "/a", "", 400, "InvalidRequest", copySource, source)
	}
	c.want("PUT", "/a", "", 200, "", copySource, "files/a", "X-Amz-Metadata-Directive", "REPLACE", "X-Amz-Meta-By", "me")
	c.want("PUT", "/b", "", 200, "", copySource, "files/a")
	c.want("GET", "/b", "", 200, "x-amz-meta-by:[me]]tea")
}

func TestListingContinuesAfterAPrefixAndNeverAltersAKey(t *testing.T) {
	c := newClient(t)
	for _, key := range []string{"a/1", "a/2", "b%20+", "c%01"} {
		c.want("PUT", "/"+key, "x", 200, "")
	}
	c.want("GET", "/?delimiter=/&max-keys=1", "", 200, "<NextMarker>a/<")
	c.want("GET", "/?delimiter=/&max-keys=1&marker=a/", "", 200, "<Key>b +<")
	c.want("GET", "/?list-type=2", "", 400, "encoding-type=url")
	c.want("GET", "/?list-type=2&encoding-type=url", "", 200, "<Key>b%20%2B<")
	c.want("POST", "/?delete", "<Delete><Object><Key>a/1</Key></Object></Delete>", 200, "<Deleted><Key>a/1<")
	c.want("GET", "/?list-type=2&prefix=a", "", 200, "<KeyCount>1<")
}

// element returns the content of the first XML element with a name.
func element(text, name string) string {
	_, rest, _ := strings.Cut(text, "<"+name+">")
	return strings.Split(rest, "<")[0]
}

func TestInterruptedUploadsCanBeListedAndAborted(t *testing.T) {
	c := newClient(t)
	for _, key := range []string{"b", "a", "a"} {
		c.want("POST", "/"+key+"?uploads", "", 200, "")
	}
	first := c.want("GET", "/?uploads&max-uploads=1", "", 200, "<IsTruncated>true<")
	if at, err := time.Parse(time.RFC3339, element(first, "Initiated")); err != nil || time.Since(at).Abs() > time.Hour {
		t.Errorf("the time is wrong: %s", first)
	}
	id := element(first, "NextUploadIdMarker")
	for query, want := range map[string]int{"prefix=": 3, "prefix=a": 2, "key-marker=a": 1, "key-marker=a&upload-id-marker=" + id: 2} {
		if got := c.want("GET", "/?uploads&"+query, "", 200, "<IsTruncated>false<"); strings.Count(got, "<Upload>") != want {
			t.Errorf("%s: got %s, want %d uploads", query, got, want)
		}
	}
	c.want("DELETE", "/a?uploadId="+id, "", 204, "")
	c.want("GET", "/?uploads&max-uploads=2", "", 200, "<IsTruncated>false<")
}

func TestMultipartUploadCopiesARange(t *testing.T) {
	c := newClient(t)
	c.want("PUT", "/a", "12345", 200, "")
	upload := "/b?uploadId=" + element(c.want("POST", "/b?uploads", "", 200, ""), "UploadId")
	c.want("PUT", upload+"&partNumber=2", "", 400, "ends after", copySource, "/files/a", copySource+"-Range", "bytes=1-5")
	c.want("PUT", upload+"&partNumber=2", "", 200, "", copySource, "/files/a", copySource+"-Range", "bytes=1-3")
	etag := element(c.want("GET", upload, "", 200, "<Size>3<"), "ETag")
	c.want("POST", upload, "<C><Part><PartNumber>2</PartNumber><ETag>"+etag+"</ETag></Part></C>", 200, "-1&quot;")
	c.want("GET", "/b", "", 200, "]234")
	c.want("GET", upload, "", 404, "NoSuchUpload")
}

func TestCompletedUploadCanBeCompletedAgainButNotAborted(t *testing.T) {
	c := newClient(t)
	upload := "/a?uploadId=" + element(c.want("POST", "/a?uploads", "", 200, ""), "UploadId")
	aborted := "/a?uploadId=" + element(c.want("POST", "/a?uploads", "", 200, ""), "UploadId")
	c.want("DELETE", aborted, "", 204, "")
	c.want("PUT", upload+"&partNumber=1", "tea", 200, "")
	etag := element(c.want("GET", upload, "", 200, ""), "ETag")
	parts := "<C><Part><PartNumber>1</PartNumber><ETag>" + etag + "</ETag></Part></C>"
	first := c.want("POST", upload, parts, 200, "")
	c.want("POST", upload, parts, 200, element(first, "ETag"))
	c.want("POST", upload, strings.Replace(parts, etag, "00", 1), 404, "NoSuchUpload")
	c.want("POST", aborted, parts, 404, "NoSuchUpload")
	c.want("DELETE", upload, "", 404, "NoSuchUpload")
	c.want("DELETE", "/a", "", 204, "")
	c.want("POST", upload, parts, 404, "NoSuchUpload")
}

func TestMistakenEndpointIsRefused(t *testing.T) {
	resp := newClient(t).server.Serve(httptest.NewRequest("PUT", "http://photos.s3.internal/files/a", nil))
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusBadRequest {
		t.Errorf("an upload to photos, which would land in files: %s", resp.Status)
	}
}

func TestSignatureCoversTheWholeRequest(t *testing.T) {
	original := httptest.NewRequest("PUT", "http://127.0.0.1:1/files/a%20b%2B?uploads", nil)
	presigned := signer.PreSignV4(*original.Clone(t.Context()), "perigee", "secret", "", "auto", 60)
	original.Header.Set(headerPayloadHash, unsignedPayload)
	for _, r := range []*http.Request{presigned, signer.SignV4(*original, "perigee", "secret", "", "auto")} {
		if err := CheckSignature(r, "secret", time.Now()); err != nil {
			t.Error(err)
		}
		if CheckSignature(r, "other", time.Now()) == nil || CheckSignature(r, "secret", time.Now().Add(time.Hour)) == nil {
			t.Error("another secret or a late request is accepted")
		}
		for name, change := range map[string]func(*http.Request){
			"method": func(r *http.Request) { r.Method = "DELETE" },
			"path":   func(r *http.Request) { r.URL.Path += "x" },
			"query":  func(r *http.Request) { r.URL.RawQuery += "&x" },
			"header": func(r *http.Request) { r.Header.Set(copySource, "files/b") },
		} {
			changed := r.Clone(t.Context())
			change(changed)
			if CheckSignature(changed, "secret", time.Now()) == nil {
				t.Errorf("another %s is accepted", name)
			}
		}
	}
}

func FuzzServe(f *testing.F) {
	c := newClient(f)
	f.Add("PUT /files/a", "Content-Encoding: aws-chunked", "1\r\na\r\n0\r\nx:y\r\n\r\n")
	f.Add("PUT /files/b?uploadId=1&partNumber=1", "X-Amz-Copy-Source: files/a", "")
	f.Add("POST /files?delete", "Authorization: AWS4-HMAC-SHA256 Credential=perigee/a, Signature=0", "<Delete><Object><Key>a</Key></Object></Delete>")
	f.Add("GET /files?list-type=2&delimiter=/&continuation-token=e", "Range: bytes=-1", "")
	f.Fuzz(func(t *testing.T, line, header, body string) {
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(fmt.Sprintf("%s HTTP/1.1\r\nContent-Length: %d\r\n%s\r\n\r\n%s", line, len(body), header, body))))
		if err != nil {
			return
		}
		resp := c.server.Serve(r)
		resp.Body.Close()
		if resp.StatusCode == http.StatusInternalServerError || CheckSignature(r, "secret", time.Now()) == nil {
			t.Errorf("the status is %d, or the request counts as signed", resp.StatusCode)
		}
	})
}
