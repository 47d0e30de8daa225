//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/test/s3test"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// measureBackupRate alternates between inserts with and without backup. The S3 server shares the machine.
func (b *bench) measureBackupRate(ctx context.Context, dir string, s3 *s3test.Server) error {
	return b.withBackup(ctx, dir, s3, 3, sqlManifest, func(c *backupCluster) error {
		rate := func() (float64, error) {
			return putRate(writers, func(key string) error { return c.client.insert(ctx, key) })
		}
		prepared()
		var with, without, ratios []float64
		for turn := range b.scaled(throughputTurns + 1) {
			rates := map[bool]float64{}
			for _, on := range []bool{turn%2 == 1, turn%2 == 0} { // the database grows, so neither always goes first
				err := c.switchBackup(ctx, on)
				if err == nil {
					rates[on], err = rate()
				}
				if err != nil {
					return err
				}
			}
			with, without, ratios = append(with, rates[true]), append(without, rates[false]), append(ratios, rates[true]/rates[false])
		}
		printFigure("backup_write_rate_ratio", stats.Median(ratios))
		printCount("backup_inserts_per_s", int(stats.Median(with)))
		printCount("backup_off_inserts_per_s", int(stats.Median(without)))
		return nil
	})
}

// measureBackupIdle counts the requests of three nodes in the minute after the last write was saved.
func (b *bench) measureBackupIdle(ctx context.Context, dir string, s3 *s3test.Server) error {
	return b.withBackup(ctx, dir, s3, 3, sqlManifest, func(c *backupCluster) error {
		if err := errors.Join(c.switchBackup(ctx, true), c.client.insert(ctx, "last"), c.awaitBackup(ctx), sleep(ctx, 5*time.Second)); err != nil {
			return err
		}
		var requests, checks atomic.Int64
		c.proxy.Inject(func(r *http.Request, _ []byte) s3test.Fault {
			if strings.Contains(r.URL.Path, "/_check-") { // a node checks each service once after it starts, with or without backup
				checks.Add(1)
			} else {
				requests.Add(1)
			}
			return s3test.Pass
		})
		err := sleep(ctx, time.Duration(b.scaled(60))*time.Second)
		printCount("backup_idle_requests", int(requests.Load()))
		printCount("backup_idle_startup_checks", int(checks.Load()))
		return err
	})
}

// measureBackupRequests counts the requests for a busy function with two intervals.
func (b *bench) measureBackupRequests(ctx context.Context, dir string, s3 *s3test.Server) error {
	return b.withBackup(ctx, dir, s3, 1, sqlManifest, func(c *backupCluster) error {
		if err := c.switchBackup(ctx, true); err != nil {
			return err
		}
		stop := c.startWriters(ctx)
		defer stop()
		var counts []float64
		for _, interval := range []string{"1s", "10s"} {
			if err := errors.Join(c.command(ctx, "backup", "enable", "vault", "--interval", interval), c.awaitBackup(ctx), sleep(ctx, 15*time.Second)); err != nil {
				return err
			}
			before := c.proxy.Requests.Load()
			if err := sleep(ctx, time.Duration(b.scaled(310))*time.Second); err != nil { // a writer rereads its stream every five minutes
				return err
			}
			n := c.proxy.Requests.Load() - before
			printCount("backup_requests_"+interval, int(n))
			counts = append(counts, float64(n))
		}
		printFigure("backup_requests_ratio", counts[1]/counts[0])
		return nil
	})
}

// measureBackupSize restores a database of random rows when it is empty, and at 100 MB and 1 GB. It then changes rows all over it.
func (b *bench) measureBackupSize(ctx context.Context, dir string, s3 *s3test.Server) error {
	const rowBytes, batchRows = 1000, 2000
	return b.withBackup(ctx, dir, s3, 1, sqlManifest+"size = \"2GiB\"\n", func(c *backupCluster) error {
		var times []time.Time
		rows := 0
		for _, target := range []int{0, b.scaled(100_000), b.scaled(1_000_000)} {
			err := c.switchBackup(ctx, false)
			for ; rows < target && err == nil; rows += batchRows {
				err = c.client.run(ctx, sqlapi.Statement{SQL: fmt.Sprintf("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %d) "+
					"INSERT INTO rows (value) SELECT randomblob(%d) FROM n", batchRows, rowBytes)})
			}
			if err := errors.Join(err, c.switchBackup(ctx, true)); err != nil {
				return err
			}
			times = append(times, time.Now())
			// While the backup is off, it has a gap that begins at its last write.
			if err := errors.Join(sleep(ctx, time.Second), c.client.put(ctx, function, "last"), c.awaitBackup(ctx)); err != nil {
				return err
			}
		}
		before := c.proxy.Uploaded.Load()
		for i := range 1000 {
			if err := c.client.run(ctx, sqlapi.Statement{SQL: fmt.Sprintf("UPDATE rows SET value = randomblob(%d) WHERE id = %d", rowBytes, 1+i*(rows/1000))}); err != nil {
				return err
			}
		}
		if err := c.awaitBackup(ctx); err != nil {
			return err
		}
		printFigure("backup_uploaded_for_1mb_mb", float64(c.proxy.Uploaded.Load()-before)/1e6)
		c.Kill()
		prepared()
		return c.timeRestores(ctx, times)
	})
}

func (c *backupCluster) timeRestores(ctx context.Context, times []time.Time) error {
	var seconds, cpu, memory []float64
	for _, at := range times {
		began := time.Now()
		n, cost, err := c.restore(ctx, "--at", at.UTC().Format(time.RFC3339Nano))
		if err != nil {
			return err
		}
		seconds, cpu = append(seconds, time.Since(began).Seconds()), append(cpu, cost.cpu.Seconds())
		memory = append(memory, cost.memoryMiB)
		if err := os.RemoveAll(n.Dir); err != nil {
			return err
		}
	}
	printFigure("backup_restore_1g_s", seconds[2])
	printFigure("backup_restore_1g_ratio", seconds[2]/seconds[1])
	printFigure("backup_restore_1g_cpu_ratio", cpu[2]/cpu[1])
	printFigure("backup_restore_memory_mib", memory[2])
	printFigure("backup_restore_extra_memory_mib", memory[2]-memory[0])
	return nil
}

// measureBackupLeaks watches everything that is sent to an allowed and to a forbidden destination.
func (b *bench) measureBackupLeaks(ctx context.Context, dir string, s3 *s3test.Server) error {
	secret := rand.Text()
	manifest := fmt.Sprintf("%s[env]\nTOKEN = %q\n[placement]\nresidency = [\"europe\"]\n", sqlManifest, secret)
	return b.withBackup(ctx, dir, s3, 1, manifest, func(c *backupCluster) error {
		var plaintext, allowed, forbidden atomic.Int64
		c.proxy.Inject(func(r *http.Request, body []byte) s3test.Fault {
			plaintext.Add(int64(bytes.Count(append([]byte(r.URL.String()), body...), []byte(secret))))
			switch {
			case !strings.Contains(r.URL.Path, "/groups/") && !strings.Contains(r.URL.Path, "/files/"):
			case strings.Contains(r.URL.Path, filepath.Join(c.proxy.Prefix, "abroad")):
				forbidden.Add(int64(len(body)))
			default:
				allowed.Add(int64(len(body)))
			}
			return s3test.Pass
		})
		write := func() error {
			return errors.Join(c.client.insert(ctx, secret), c.client.do(ctx, http.MethodPut, function, secret, []byte(secret)))
		}
		if err := errors.Join(write(), c.command(ctx, "backup", "enable", "abroad"), c.switchBackup(ctx, true), write(), c.awaitBackup(ctx)); err != nil {
			return err
		}
		printCount("backup_plaintext_values", int(plaintext.Load()))
		printCount("backup_forbidden_bytes", int(forbidden.Load()))
		printCount("backup_allowed_bytes", int(allowed.Load()))
		return nil
	})
}
