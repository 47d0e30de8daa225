package blob

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// A function's timeout ends its requests before the connection's does.
func TestServiceThatHangsIsCheckedAndReported(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	credentials := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(credentials, []byte("[default]\naws_access_key_id = test\naws_secret_access_key = test\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := newS3Service("media", S3Config{Endpoint: "http://" + silent.Addr().String(), Bucket: "media", Credentials: credentials}, nil)
	s.verified.Store(true)
	briefly := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}
	_, err = s.open(storeID{"shop", "files"}).Head(briefly(), "a")
	if due, failure := s.health(time.Now()); err == nil || !due || failure != nil {
		t.Fatalf("after a request that ended with %v: due = %v, failure = %v", err, due, failure)
	}
	err = s.verifyCapabilities(briefly())
	if due, failure := s.health(time.Now()); err == nil || due || failure == nil || !strings.Contains(failure.Error(), "does not answer") {
		t.Errorf("after a check that ended with %v: due = %v, failure = %v", err, due, failure)
	}
}
