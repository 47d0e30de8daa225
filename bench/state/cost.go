//go:build linux

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	costTurns      = 7
	photosFunction = "photos"
	photosManifest = "[blob.files]\n"
)

// write makes one write through a client of the primary.
type write func(c client, ctx context.Context, key string) error

func putToShop(c client, ctx context.Context, key string) error { return c.put(ctx, function, key) }

// measureCost compares the CPU time and the disk traffic of writes with the baseline's.
func (b *bench) measureCost(ctx context.Context, dir string) error {
	return b.withShops(ctx, dir, func(both comparison) error {
		turns := b.scaled(costTurns)
		return both.measure(
			row{"put_one", turns, writeCost(ctx, putToShop, 1, 300)},
			row{"put_many", turns, writeCost(ctx, putToShop, writers, 2000)},
			row{"sql_one", turns, writeCost(ctx, client.insert, 1, 300)},
			row{"sql_many", turns, writeCost(ctx, client.insert, writers, 2000)},
			row{"queue", turns, messageCost(ctx)},
		)
	})
}

// withShops compares clusters with two functions: one has a bucket, a table and a queue, and the other a blob store.
func (b *bench) withShops(ctx context.Context, dir string, use func(comparison) error) error {
	functions := map[string]string{
		function:       fmt.Sprintf("%s[[on]]\nqueue = %q", sqlManifest, queueName),
		photosFunction: photosManifest,
	}
	return b.withComparison(ctx, dir, functions, func(both comparison) error {
		for _, c := range both {
			if err := c.primary.run(ctx, sqlapi.Statement{SQL: sqlSchema}); err != nil {
				return err
			}
		}
		return use(both)
	})
}

func writeCost(ctx context.Context, w write, writers, count int) func(*labCluster) (figures, error) {
	return func(c *labCluster) (figures, error) {
		used, err := c.consumption(func() error {
			_, err := c.timeWrites(ctx, w, writers, count)
			return err
		})
		return figures{"cpu_us": used.cpuSeconds * 1e6 / float64(count), "disk_kb": used.diskBytes / 1e3 / float64(count)}, err
	}
}

func messageCost(ctx context.Context) func(*labCluster) (figures, error) {
	return func(c *labCluster) (figures, error) {
		var delivered float64
		used, err := c.consumption(func() (err error) {
			delivered, err = c.deliver(ctx, 0)
			return err
		})
		return figures{"cpu_us": used.cpuSeconds * 1e6 / delivered}, err
	}
}

// timeWrites returns the durations of concurrent writes to random keys.
func (c *labCluster) timeWrites(ctx context.Context, w write, writers, count int) ([]time.Duration, error) {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(writers)

	took := make([]time.Duration, count)
	for i := range took {
		all.Go(func() error {
			began := time.Now()
			err := w(c.primary, ctx, fmt.Sprint("key-", rand.IntN(throughputKeys)))
			took[i] = time.Since(began)
			return err
		})
	}
	return took, all.Wait()
}
