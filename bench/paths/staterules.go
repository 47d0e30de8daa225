//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
)

func init() { register("state-rules", measureStateRules) }

// measureStateRules forbids the region of a read replica whose clients go on reading and writing. It counts the bytes of
// old and new values on that node's disk, and the requests that still run there.
func measureStateRules(ctx context.Context, binary string) error {
	const before, after, requests = "written while Sydney was allowed", "written while Sydney was forbidden", 40
	c, err := paths.StartState(ctx, binary, `reads = "local"`, "fra", "ams", "par", "syd")
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Bucket(ctx, "fra", http.MethodPut, "old", before); err != nil {
		return err
	}
	if err := c.AwaitLocalReads(ctx, "syd", "old"); err != nil {
		return err
	}
	if n, err := c.BytesOnDisk("syd", before); err != nil || n == 0 {
		return errors.Join(err, errors.New("the search does not find the value in the read replica"))
	}
	if err := c.Deploy(ctx, "reads = \"local\"\n[placement]\nforbid = [\"syd\"]"); err != nil {
		return err
	}
	if err := cluster.WaitSameMetadata(ctx, time.Minute, c.Members()...); err != nil {
		return err
	}
	bytesOutside, ranOutside := 0, 0
	for i := range requests {
		method, body := http.MethodPut, after
		if i%2 == 1 {
			method, body = http.MethodGet, ""
		}
		r, err := c.Bucket(ctx, "syd", method, fmt.Sprint("new", i/2), body)
		old, errOld := c.BytesOnDisk("syd", before)
		recent, errRecent := c.BytesOnDisk("syd", after)
		if err := errors.Join(err, errOld, errRecent); err != nil {
			return err
		}
		bytesOutside = max(bytesOutside, old+recent)
		if r.RanIn == "syd" {
			ranOutside++
		}
	}
	printCount("paths_state_bytes_outside_rule", bytesOutside, requests)
	printCount("paths_state_requests_outside_rule", ranOutside, requests)
	return nil
}
