package blob

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestSigningRegionComesFromTheEndpoint(t *testing.T) {
	for host, want := range map[string]string{
		"s3.eu-central-1.amazonaws.com:443": "eu-central-1",
		"s3.amazonaws.com":                  "us-east-1",
		"s3.us-west-004.backblazeb2.com":    "us-west-004",
		"fsn1.your-objectstorage.com":       "fsn1",
		"s3.office.example.com":             "us-east-1",
	} {
		u := &url.URL{Host: host}
		if got := signingRegion(S3Config{}, u); got != want || signingRegion(S3Config{SigningRegion: "own"}, u) != "own" {
			t.Errorf("%s is in %s, want %s unless another is configured", host, got, want)
		}
	}
}

// serveProbe imitates a bucket with Object Lock in the region "garage". It answers conditional writes with a status.
func serveProbe(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch q := r.URL.Query(); {
		case !strings.Contains(r.Header.Get("Authorization"), "/garage/"):
			http.Error(w, "<Error><Code>AuthorizationHeaderMalformed</Code><Region>garage</Region></Error>", http.StatusBadRequest)
		case r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "":
			w.WriteHeader(http.StatusBadRequest)
		case r.Header.Get("If-None-Match") != "":
			w.WriteHeader(status)
		case q.Has("delete"):
			fmt.Fprint(w, "<DeleteResult/>")
		case q.Has("prefix"):
			fmt.Fprintf(w, "<ListBucketResult><Contents><Key>%sobject</Key><Size>5</Size></Contents></ListBucketResult>", q.Get("prefix"))
		case r.Method == http.MethodGet:
			http.ServeContent(w, r, "", time.Now(), strings.NewReader("check"))
		}
	}
}

func TestCheckAcceptsServicesThatOnlyBackupsCanUse(t *testing.T) {
	credentials := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(credentials, []byte("[default]\naws_access_key_id = test\naws_secret_access_key = test\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, status := range []int{http.StatusPreconditionFailed, http.StatusOK, http.StatusNotImplemented, http.StatusForbidden} {
		server := httptest.NewServer(serveProbe(status))
		t.Cleanup(server.Close)
		c, usable := S3Config{Endpoint: server.URL, Bucket: "vault", Credentials: credentials}, status != http.StatusForbidden
		b, err := OpenBucket("vault", c)
		if err != nil {
			t.Fatal(err)
		}
		if err := b.Check(t.Context()); (err == nil) != usable || (usable && b.Conditional() != (status == http.StatusPreconditionFailed)) {
			t.Errorf("status %d: conditional = %v: %v", status, b.Conditional(), err)
		}
		if s := newS3Service("vault", c, nil); s.verifyCapabilities(t.Context()) == nil || s.backupOnly.Load() != usable {
			t.Errorf("status %d: blob stores can use the service, or backupOnly is %v", status, !usable)
		}
	}
}
