//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
)

// measureFar compares writes and deliveries with the baseline's while the replicas are distant.
func (b *bench) measureFar(ctx context.Context, dir string) error {
	return b.withShops(ctx, dir, func(both comparison) error {
		for _, c := range both {
			c.setLinks(farLink)
		}
		return both.measure(
			row{"far_put", 1, writeTime(ctx, putToShop)},
			row{"far_sql", 1, writeTime(ctx, client.insert)},
			row{"far_message", b.scaled(3), messageTime(ctx, 0)},
			row{"far_due_message", 1, messageTime(ctx, 2*time.Second)},
			row{"lossy_neighbour", b.scaled(3), timeBesideUpload(ctx, putToShop, 1)},
		)
	})
}

func writeTime(ctx context.Context, w write) func(*labCluster) (figures, error) {
	return func(c *labCluster) (figures, error) {
		took, err := c.timeWrites(ctx, w, writers, 25*writers)
		return figures{"ms": milliseconds(stats.Median(took))}, err
	}
}

// messageTime divides the elapsed time, including the delay, by the messages that were delivered.
func messageTime(ctx context.Context, delay time.Duration) func(*labCluster) (figures, error) {
	return func(c *labCluster) (figures, error) {
		began := time.Now()
		delivered, err := c.deliver(ctx, delay)
		return figures{"ms": milliseconds(time.Since(began)) / delivered}, err
	}
}

// deliver sends 2,000 messages, and returns how many have been delivered when all are, or after 15 seconds.
func (c *labCluster) deliver(ctx context.Context, delay time.Duration) (float64, error) {
	const messages = 2 * sendBatch
	deliveries := func() (float64, error) { return metric(ctx, c.Members()[0], "perigee_queue_deliveries_total") }
	before, err := deliveries()
	if err != nil {
		return 0, err
	}

	send := map[string]string{"op": "send", "queue": queueName, "value": "hello"}
	if delay > 0 {
		send["delay"] = delay.String()
	}
	batch, _ := json.Marshal(map[string]any{"operations": slices.Repeat([]any{send}, sendBatch)}) // only strings
	for range messages / sendBatch {
		if err := c.primary.do(ctx, http.MethodPost, function, "?batch", batch); err != nil {
			return 0, err
		}
	}

	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		now, err := deliveries()
		if err != nil || now-before >= messages || time.Since(began) > 15*time.Second {
			return now - before, err
		}
	}
}

// timeBesideUpload times writes on lossy links while another function stores photos. Four times a second it starts some
// writes, whether or not the earlier ones have finished.
func timeBesideUpload(ctx context.Context, w write, perTick int) func(*labCluster) (figures, error) {
	return func(c *labCluster) (figures, error) {
		c.setLinks(lossyLink)
		var uploadTime time.Duration
		uploaded := make(chan error, 1)
		go func() {
			var err error
			uploadTime, err = c.uploadPhotos(ctx)
			uploaded <- err
		}()

		type result struct {
			took []time.Duration
			err  error
		}
		ticks, results := 0, make(chan result)
		for ; len(uploaded) == 0; ticks++ {
			go func() {
				took, err := c.timeWrites(ctx, w, perTick, perTick)
				results <- result{took, err}
			}()
			time.Sleep(time.Second / 4)
		}
		err := <-uploaded

		var took []time.Duration
		for range ticks {
			r := <-results
			took, err = append(took, r.took...), errors.Join(err, r.err)
		}
		return figures{"put_ms": milliseconds(stats.Median(took)), "upload_ms": milliseconds(uploadTime)}, err
	}
}

// uploadPhotos stores 3 MB at a time for ten seconds, and returns the median duration.
func (c *labCluster) uploadPhotos(ctx context.Context) (time.Duration, error) {
	var took []time.Duration
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); {
		began := time.Now()
		if err := c.upload(ctx, 3_000_000); err != nil {
			return 0, err
		}
		took = append(took, time.Since(began))
	}
	return stats.Median(took), nil
}

func (c *labCluster) upload(ctx context.Context, size int) error {
	photo := make([]byte, size)
	_, _ = rand.Read(photo) // never fails
	r, err := http.NewRequest(http.MethodPut, "http://store/photo", bytes.NewReader(photo))
	if err != nil {
		return err
	}

	resp, err := c.primary.Blob(ctx, photosFunction, "files", r)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
