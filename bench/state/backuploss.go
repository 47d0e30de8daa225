//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/s3test"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// loggedWrite is an acknowledged insert or put.
type loggedWrite struct {
	key          string
	isRow        bool
	began, acked time.Time
	restored     bool
}

// backupLoss returns a part whose results begin with a name.
func (b *bench) backupLoss(name string) s3Part {
	return func(ctx context.Context, dir string, s3 *s3test.Server) error {
		return b.measureBackupLoss(ctx, name, dir, s3)
	}
}

// measureBackupLoss destroys clusters under load, each after two failovers, and restores them.
func (b *bench) measureBackupLoss(ctx context.Context, name, dir string, s3 *s3test.Server) error {
	var mu sync.Mutex // guards the totals
	var oldest time.Duration
	var gaps, lost, acked int
	runs, ctx := errgroup.WithContext(ctx)
	runs.SetLimit(4) // a failover is mostly waiting
	for i := range b.scaled(20) {
		runs.Go(func() error {
			return b.withBackup(ctx, filepath.Join(dir, strconv.Itoa(i)), s3, 3, sqlManifest, func(c *backupCluster) error {
				writes, destroyed, err := c.destroyUnderLoad(ctx, rand.New(rand.NewPCG(b.seed, uint64(i))))
				if err == nil {
					err = c.findRestored(ctx, writes)
				}
				var latest time.Time
				for _, w := range writes {
					if w.restored && w.began.After(latest) {
						latest = w.began
					}
				}
				mu.Lock()
				defer mu.Unlock()
				acked += len(writes)
				for _, w := range writes {
					if !w.restored {
						lost, oldest = lost+1, max(oldest, destroyed.Sub(w.acked))
					}
					if !w.restored && w.acked.Before(latest) {
						gaps++
					}
				}
				return err
			})
		})
	}
	if err := runs.Wait(); err != nil {
		return err
	}
	printFigure(name+"_lost_max_s", oldest.Seconds())
	printCount(name+"_gaps", gaps)
	printCount(name+"_lost", lost)
	printCount(name+"_acknowledged", acked)
	if gaps > 0 {
		return errors.New("a restore lacks a write that precedes a restored one")
	}
	return nil
}

func (c *backupCluster) destroyUnderLoad(ctx context.Context, random *rand.Rand) (writes []*loggedWrite, destroyed time.Time, err error) {
	if err := c.switchBackup(ctx, true); err != nil {
		return nil, destroyed, err
	}
	stop := c.startWriters(ctx)
	pause := func() error { return sleep(ctx, time.Duration(random.Int64N(int64(4*time.Second)))) }
	err = errors.Join(pause(), c.failOver(ctx), pause())
	if err == nil {
		err = errors.Join(c.depose(ctx), pause())
	}
	destroyed = time.Now()
	var kills sync.WaitGroup
	for i := range c.cfg.Nodes {
		kills.Go(func() { c.KillNode(i) })
	}
	kills.Wait()
	for i := range c.cfg.Nodes {
		err = errors.Join(err, os.RemoveAll(string(c.DataDir(i))))
	}
	return stop(), destroyed, err
}

// failOver kills the primary, and starts it again once another node accepts writes.
func (c *backupCluster) failOver(ctx context.Context) error {
	primary, err := c.WaitReplicated(ctx, function)
	if err != nil {
		return err
	}
	c.KillNode(primary)
	other := newClient(c.DataDir((primary + 1) % c.cfg.Nodes))
	return errors.Join(await(ctx, func() error { return other.put(ctx, function, "probe") }), c.StartNode(ctx, primary))
}

// depose suspends the primary during the upload of a segment. That upload arrives after the first two of its successor, and the
// node then continues.
func (c *backupCluster) depose(ctx context.Context) error {
	primary, err := c.WaitReplicated(ctx, function)
	if err != nil {
		return err
	}
	var uploads atomic.Int64
	release := make(chan struct{})
	defer close(release)
	c.proxy.Inject(func(r *http.Request, _ []byte) s3test.Fault {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/groups/"+function+"/log/") && uploads.Add(1) == 1 {
			<-release
		}
		return s3test.Pass
	})
	awaitUploads := func(want int64) error {
		return await(ctx, func() error {
			if n := uploads.Load(); n < want {
				return fmt.Errorf("%d segments were uploaded around the suspension of the primary, want %d", n, want)
			}
			return nil
		})
	}
	return errors.Join(awaitUploads(1), syscall.Kill(c.PID(primary), syscall.SIGSTOP), awaitUploads(3), syscall.Kill(c.PID(primary), syscall.SIGCONT))
}

// startWriters sends inserts and puts to every node.
func (c *backupCluster) startWriters(ctx context.Context) (stop func() []*loggedWrite) {
	ctx, cancel := context.WithCancel(ctx)
	var mu sync.Mutex // guards writes
	var writes []*loggedWrite
	var running sync.WaitGroup
	for i := range c.cfg.Nodes {
		running.Go(func() {
			to := newClient(c.DataDir(i))
			for n := 0; sleep(ctx, 20*time.Millisecond) == nil; n++ {
				w := &loggedWrite{key: fmt.Sprintf("write-%d-%d", i, n), isRow: n%2 == 0, began: time.Now()}
				if (w.isRow && to.insert(ctx, w.key) == nil) || (!w.isRow && to.put(ctx, function, w.key) == nil) {
					w.acked = time.Now()
					mu.Lock()
					writes = append(writes, w)
					mu.Unlock()
				}
			}
		})
	}
	return func() []*loggedWrite { cancel(); running.Wait(); return writes }
}

// findRestored restores the cluster, starts its first node and looks for each write there.
func (c *backupCluster) findRestored(ctx context.Context, writes []*loggedWrite) error {
	n, _, err := c.restore(ctx)
	if err != nil {
		return err
	}
	process, err := launch.Start(n.Server(ctx))
	if err != nil {
		return err
	}
	defer process.Kill()
	restored := newClient(node.Dir(filepath.Join(n.Dir, "data")))
	var rows []byte
	if err := await(ctx, func() (err error) {
		rows, err = restored.query(ctx, sqlapi.Statement{SQL: "SELECT key FROM rows"})
		return err
	}); err != nil {
		return err
	}
	if restored.get(ctx, function, "never-written") == nil {
		return errors.New("a read of a missing key succeeds, so no loss would be noticed")
	}
	for _, w := range writes {
		w.restored = (w.isRow && bytes.Contains(rows, strconv.AppendQuote(nil, w.key))) || (!w.isRow && restored.get(ctx, function, w.key) == nil)
	}
	return nil
}
