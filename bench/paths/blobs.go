//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

func init() { register("blobs", measureBlobs) }

// measureBlobs transfers one object with `perigee blob`. The primary is in Frankfurt, its nearest voter is in Washington, and
// Sydney has no replica. A client in Frankfurt writes to a bucket meanwhile.
func measureBlobs(ctx context.Context, binary string) error {
	const size = 48 << 20
	c, err := paths.StartState(ctx, binary, "[blob.files]", "fra", "wdc", "tok", "syd")
	if err != nil {
		return err
	}
	defer c.Close()
	file, data := filepath.Join(c.In["fra"].Dir, "object"), make([]byte, size)
	_, _ = rand.Read(data) // never fails
	if err := os.WriteFile(file, data, 0o644); err != nil {
		return err
	}
	for _, transfer := range []struct {
		name    string
		at      perigee.Region
		command string
	}{{"upload_at_primary", "fra", "put"}, {"upload_far", "syd", "put"}, {"download_far", "syd", "get"}} {
		began, done := time.Now(), make(chan error, 1)
		var took time.Duration
		go func() {
			_, err := c.In[transfer.at].Exec(ctx, "blob", transfer.command, paths.StateFunction, "files", "object", file)
			took = time.Since(began)
			done <- err
		}()
		var writes []time.Duration
		for ; err == nil && len(done) == 0; time.Sleep(100 * time.Millisecond) {
			sent := time.Now()
			_, err = c.Bucket(ctx, "fra", http.MethodPut, "k", "1")
			writes = append(writes, time.Since(sent))
		}
		if err := errors.Join(err, <-done); err != nil {
			return err
		}
		printResult("paths_blob_"+transfer.name+"_mb_per_s", size/1e6/took.Seconds())
		printResult("paths_blob_"+transfer.name+"_bucket_put_ms", 1000*stats.Median(writes).Seconds())
	}
	return nil
}
