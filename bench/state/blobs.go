//go:build linux

package main

import (
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	blobMiB       = 1024
	blobPutPause  = 10 * time.Millisecond // between the bucket puts that accompany the upload
	blobNodeCount = 3
)

// measureBlobs uploads one large object to three replicas, through a node that is not the primary, and downloads it again.
// Meanwhile it samples each node's memory and the latency of bucket puts.
func (b *bench) measureBlobs(ctx context.Context, dir string) error {
	return b.withCluster(dir, blobNodeCount, func(cfg survive.ClusterConfig) error {
		c, err := cfg.Start(ctx)
		if err != nil {
			return err
		}
		defer c.Kill()
		if err := c.Deploy(ctx, function, manifest+"[blob.files]\n"); err != nil {
			return err
		}
		primary, err := c.WaitReplicated(ctx, function)
		if err != nil {
			return err
		}
		buckets, blobs := newClient(c.DataDir(primary)), newClient(c.DataDir((primary+1)%blobNodeCount))
		prepared()
		before, err := nodeUsage(c)
		if err != nil {
			return err
		}

		var puts []time.Duration
		var extraMiB float64
		var errSample error
		var sampler sync.WaitGroup
		uploading, done := context.WithCancel(ctx)
		sampler.Go(func() {
			for i := 0; errSample == nil && sleep(uploading, blobPutPause) == nil; i++ {
				began := time.Now()
				errPut := buckets.put(ctx, function, fmt.Sprint(i))
				puts = append(puts, time.Since(began))
				now, errUsage := nodeUsage(c)
				for node := range now {
					extraMiB = max(extraMiB, now[node].residentMiB-before[node].residentMiB)
				}
				errSample = errors.Join(errPut, errUsage)
			}
		})
		size, began := int64(b.scaled(blobMiB))<<20, time.Now()
		etag, err := blobs.transfer(ctx, http.MethodPut, io.LimitReader(rand.NewChaCha8([32]byte{}), size), io.Discard)
		uploaded := time.Since(began)
		done()
		sampler.Wait()
		after, errUsage := nodeUsage(c)
		if err := errors.Join(err, errSample, errUsage); err != nil {
			return err
		}

		sum, began := md5.New(), time.Now()
		if _, err := blobs.transfer(ctx, http.MethodGet, nil, sum); err != nil {
			return err
		}
		if etag != fmt.Sprintf(`"%x"`, sum.Sum(nil)) {
			return errors.New("the download differs from the upload")
		}
		var cpu time.Duration
		for node := range after {
			cpu += after[node].cpu - before[node].cpu
		}
		printFigure("blob_upload_mb_per_s", float64(size)/1e6/uploaded.Seconds())
		printFigure("blob_upload_cpu_ms_per_mb", milliseconds(cpu)/(float64(size)/1e6))
		printFigure("blob_upload_extra_memory_mib", extraMiB)
		printFigure("blob_upload_bucket_put_p99_ms", milliseconds(stats.Quantile(puts, 0.99)))
		printFigure("blob_download_mb_per_s", float64(size)/1e6/time.Since(began).Seconds())
		return nil
	})
}

func nodeUsage(c *survive.Cluster) (all [blobNodeCount]usage, err error) {
	for i := 0; i < len(all) && err == nil; i++ {
		all[i], err = readUsage(c.PID(i))
	}
	return all, err
}

// transfer sends a request for one object, copies the response to out, and returns the ETag.
func (c client) transfer(ctx context.Context, method string, body io.Reader, out io.Writer) (string, error) {
	r, err := http.NewRequest(method, "http://blob/large", body)
	if err != nil {
		return "", err
	}
	resp, err := c.Blob(ctx, function, "files", r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	_, err = io.Copy(out, resp.Body)
	return resp.Header.Get("Etag"), err
}
