//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func init() { register("upload", measureUploads) }

// measureUploads compares a distant client's upload of 20 MB over HTTP/2 and HTTP/3 with one over HTTP/1.1.
func measureUploads(ctx context.Context, binary string) error {
	p, err := paths.Start(ctx, paths.Config{Binary: binary})
	if err != nil {
		return err
	}
	defer p.Close()
	if err := p.Deploy(ctx, "sink", wasmtest.DrainingHandler(0), p.Gateway); err != nil {
		return err
	}
	var reference time.Duration
	for major := 1; major <= 3; major++ {
		c, closeClient, err := p.DistantClient(major)
		if err != nil {
			return err
		}
		took, err := paths.Send(ctx, c, "https://sink.lab/", largeChunks<<16)
		if err := errors.Join(err, closeClient()); err != nil {
			return err
		}
		if major == 1 {
			reference = took
		} else {
			printRatio(fmt.Sprintf("paths_upload_http%d_vs_http1", major), took, reference)
		}
	}
	return nil
}
