//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	keysPerUser = 4
	sampledKeys = 20_000
	crashes     = 5
)

// keySet names the keys of a large bucket. The keys of one user share a prefix, but lie far apart in write order.
type keySet struct {
	users int
	rng   *rand.Rand
}

func (k keySet) prefix(user int) string { return fmt.Sprintf("user/%08d/", user) }
func (k keySet) key(i int) string       { return fmt.Sprint(k.prefix(i%k.users), i/k.users) }
func (k keySet) random() string         { return k.key(k.rng.IntN(k.users * keysPerUser)) }

// measureManyKeys measures a real node with ten million keys, and then reads the same file in this process.
func (b *bench) measureManyKeys(ctx context.Context, dir string) error {
	keys := keySet{b.scaled(10_000_000 / keysPerUser), rand.New(rand.NewPCG(b.seed, 0))}
	return b.withCluster(dir, 1, func(cfg survive.ClusterConfig) error {
		c, err := cfg.Start(ctx)
		if err != nil {
			return err
		}
		defer c.Kill()
		client := newClient(c.DataDir(0))
		status, err := client.Status(ctx)
		if err != nil {
			return err
		}
		emptyNode, err := readUsage(c.PID(0))
		if err != nil {
			return err
		}
		if err := c.Deploy(ctx, function, manifest); err != nil {
			return err
		}
		if err := client.put(ctx, function, "first"); err != nil {
			return err
		}
		c.Kill()
		file, err := fill(ctx, c.StateDir(0), keys)
		if err != nil {
			return err
		}
		prepared()
		if err := errors.Join(cacheFile(file), c.Restart(ctx)); err != nil {
			return err
		}
		if _, err := timeEach(sampledKeys, func(int) error { return client.get(ctx, function, keys.random()) }); err != nil {
			return err
		}
		puts, err := timeEach(sampledKeys/10, func(int) error { return client.put(ctx, function, keys.random()) })
		if err != nil {
			return err
		}
		fullNode, err := readUsage(c.PID(0))
		if err != nil {
			return err
		}
		printFigure("state_10m_memory_mib", fullNode.residentMiB-emptyNode.residentMiB)
		printFigure("state_10m_put_ms", milliseconds(stats.Median(puts)))
		if err := measureCrashes(ctx, c, keys); err != nil {
			return err
		}
		c.Kill()
		return measureReads(ctx, c.StateDir(0), status.Node, keys)
	})
}

// fill writes the keys directly into the database of a stopped node, and returns the path of its file.
func fill(ctx context.Context, stateDir string, keys keySet) (file string, err error) {
	const keysPerTransaction = 20_000
	dirs, err := filepath.Glob(filepath.Join(stateDir, "groups", function+".*"))
	if len(dirs) != 1 {
		return "", errors.Join(err, fmt.Errorf("found %d databases in %s, expected one", len(dirs), stateDir))
	}
	db, value, now := store.Open(dirs[0]), make([]byte, valueSize), time.Now()
	defer db.Close()
	for first, total := 0, keys.users*keysPerUser; first < total && err == nil; first += keysPerTransaction {
		err = db.Update(store.NoSync, func(tx *store.Tx) error {
			b := tx.Bucket(bucket)
			for i := first; i < min(first+keysPerTransaction, total); i++ {
				tx.Import(b, store.Entry{
					Key:     keys.key(i),
					Value:   value,
					Time:    now,
					Version: store.Version{Number: tx.Settings().Number, Seq: b.Next},
				})
			}
			return ctx.Err()
		})
	}
	return filepath.Join(dirs[0], "state.db"), err
}

// cacheFile reads a file into the system's cache.
func cacheFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := io.Copy(io.Discard, f)
	printCount("state_10m_file_mib", int(size>>20))
	return err
}

// measureCrashes kills the node during puts, and measures from its start until it has served a get and a put.
func measureCrashes(ctx context.Context, c *survive.Cluster, keys keySet) error {
	var slowest time.Duration
	for range crashes {
		client := newClient(c.DataDir(0))
		var writing sync.WaitGroup
		writing.Go(func() {
			for client.put(ctx, function, keys.random()) == nil {
			}
		})
		time.Sleep(time.Second)
		c.Kill()
		writing.Wait()
		began := time.Now()
		if err := c.Restart(ctx); err != nil {
			return err
		}
		client = newClient(c.DataDir(0))
		if err := errors.Join(client.get(ctx, function, keys.random()), client.put(ctx, function, keys.random())); err != nil {
			return err
		}
		slowest = max(slowest, time.Since(began))
	}
	printFigure("state_10m_crash_start_s", slowest.Seconds())
	return nil
}

// measureReads uses the transport that serves a guest's requests.
func measureReads(ctx context.Context, stateDir string, self perigee.NodeID, keys keySet) error {
	m := perigee.Manifest{Name: function, State: map[string]perigee.Bucket{bucket: {}}}
	s, err := startService(ctx, stateDir, self, m)
	if err != nil {
		return err
	}
	defer s.stop()
	transport := s.TransportFor(&m, nil)
	get := func(path string) ([]byte, error) {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+bucket+".state.internal/"+path, nil)
		if err != nil {
			return nil, err
		}
		resp, err := transport.RoundTrip(r)
		if err != nil {
			return nil, err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return nil, fmt.Errorf("get %s: %s", path, resp.Status)
		}
		return io.ReadAll(resp.Body)
	}
	gets, errGet := timeEach(sampledKeys, func(int) error { _, err := get(keys.random()); return err })
	lists, errList := timeEach(sampledKeys/10, func(int) error {
		var list kv.List
		body, err := get("?prefix=" + keys.prefix(keys.rng.IntN(keys.users)))
		if err == nil && (json.Unmarshal(body, &list) != nil || len(list.Keys) != keysPerUser) {
			err = fmt.Errorf("expected a list of %d keys, but got %s", keysPerUser, body)
		}
		return err
	})
	if err := errors.Join(errGet, errList); err != nil {
		return err
	}
	printFigure("state_10m_get_ms", milliseconds(stats.Median(gets)))
	printFigure("state_10m_get_p99_ms", milliseconds(stats.NearestRank(gets, 0.99)))
	printFigure("state_10m_list_ms", milliseconds(stats.Median(lists)))
	return nil
}
