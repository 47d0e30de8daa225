package edgeproxy

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"

	"github.com/caddyserver/certmagic"
	"go.uber.org/zap"
)

// TestCertCleanupKeepsDirectoryDuringIssuance checks that the cleanup deletes empty host directories, but not one that
// is receiving its first file.
func TestCertCleanupKeepsDirectoryDuringIssuance(t *testing.T) {
	s := newCertStorage(t.TempDir())
	clean := func() {
		opts := certmagic.CleanStorageOptions{ExpiredCerts: true, Logger: zap.NewNop()}
		if err := certmagic.CleanStorage(t.Context(), cleanupStorage{s}, opts); err != nil {
			t.Error(err)
		}
	}
	const site = "certificates/ca/empty.example.com"
	if err := os.MkdirAll(s.Filename(site), 0o700); err != nil {
		t.Fatal(err)
	}
	clean()
	equal(t, "empty directory exists", s.Exists(t.Context(), site), false)

	// The cleanup calls Delete some time after it found the directory empty, so Delete can run at any point of Store.
	for i := range 50 {
		site := fmt.Sprintf("certificates/ca/%d.example.com", i)
		storing, stop := context.WithCancel(t.Context())
		var cleanup sync.WaitGroup
		cleanup.Go(func() {
			for last := false; !last; {
				last = storing.Err() != nil
				if err := (cleanupStorage{s}).Delete(t.Context(), site); err != nil {
					t.Error(err)
				}
			}
		})
		err := s.Store(t.Context(), site+"/host.key", []byte("key"))
		stop()
		cleanup.Wait()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Load(t.Context(), site+"/host.key"); err != nil {
			t.Fatal(err)
		}
	}
}
