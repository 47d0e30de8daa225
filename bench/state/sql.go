//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"path/filepath"
	"strconv"

	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	sqlManifest = manifest + "[sql.main]\n"
	sqlSchema   = "CREATE TABLE rows (id INTEGER PRIMARY KEY, key TEXT, value BLOB); CREATE INDEX by_key ON rows (key)"
)

func (b *bench) measureSQLKills(ctx context.Context, dir string) error {
	r, err := b.injectFaults(ctx, dir, survive.ClusterConfig.KillPrimaries, faultPlan{faults: 200, perCluster: 40, parallel: 5, nodes: 3})
	printFigure("sql_failover_p50_s", stats.Median(r.Failovers).Seconds())
	return errors.Join(err, b.printLosses("sql_kill", r))
}

// measureSQLPowerCuts gives most cuts to a single node, where no replica can hide a loss.
func (b *bench) measureSQLPowerCuts(ctx context.Context, dir string) error {
	r, errSingle := b.injectFaults(ctx, filepath.Join(dir, "1"), survive.ClusterConfig.CutPower, faultPlan{faults: 70, perCluster: 14, parallel: 2, nodes: 1})
	three, err := b.injectFaults(ctx, filepath.Join(dir, "3"), survive.ClusterConfig.CutPower, faultPlan{faults: 30, perCluster: 15, parallel: 2, nodes: 3})
	errDamage := printFalseDamage("sql_power", dir, r.Faults+3*three.Faults)
	r.Add(three)
	return errors.Join(errSingle, err, errDamage, b.printLosses("sql_power", r))
}

func (b *bench) measureSQLUpgrades(ctx context.Context, dir string) error {
	r, errThree := b.injectFaults(ctx, filepath.Join(dir, "3"), upgrade, faultPlan{faults: 60, perCluster: 30, parallel: 2, nodes: 3})
	single, err := b.injectFaults(ctx, filepath.Join(dir, "1"), upgrade, faultPlan{faults: 40, perCluster: 20, parallel: 2, nodes: 1})
	r.Add(single)
	return errors.Join(errThree, err, b.printLosses("sql_upgrade", r))
}

func (b *bench) measureCommitLatency(ctx context.Context, dir string) error {
	return b.measureWrites(ctx, dir, "sql_commit", sqlManifest, func(c client, i int) error {
		if i == 0 {
			return c.run(ctx, sqlapi.Statement{SQL: sqlSchema})
		}
		return c.insert(ctx, strconv.Itoa(i))
	})
}

// measureInserts alternates between inserts and puts on the same three nodes.
func (b *bench) measureInserts(ctx context.Context, dir string) error {
	return b.withReplicatedState(ctx, dir, sqlManifest, func(_ *survive.Cluster, c client) error {
		if err := c.run(ctx, sqlapi.Statement{SQL: sqlSchema}); err != nil {
			return err
		}
		var inserts, puts, ratios []float64
		for range b.scaled(throughputTurns) {
			insert, errInsert := putRate(writers, func(key string) error { return c.insert(ctx, key) })
			put, errPut := putRate(writers, func(key string) error { return c.put(ctx, function, key) })
			if err := errors.Join(errInsert, errPut); err != nil {
				return err
			}
			inserts, puts, ratios = append(inserts, insert), append(puts, put), append(ratios, insert/put)
		}
		printFigure("sql_inserts_vs_puts", stats.Median(ratios))
		printCount("sql_inserts_per_s", int(stats.Median(inserts)))
		printCount("sql_bucket_puts_per_s", int(stats.Median(puts)))
		return nil
	})
}

func (c client) insert(ctx context.Context, key string) error {
	return c.run(ctx, sqlapi.Statement{SQL: "INSERT INTO rows (key, value) VALUES (?, randomblob(100))", Params: []json.RawMessage{strconv.AppendQuote(nil, key)}})
}

// run sends a statement as a request of its own, like a put.
func (c client) run(ctx context.Context, s sqlapi.Statement) error {
	_, err := c.query(ctx, s)
	return err
}

// query is like run, and returns the response in JSON.
func (c client) query(ctx context.Context, s sqlapi.Statement) ([]byte, error) {
	request, err := json.Marshal(sqlapi.Request{Statements: []sqlapi.Statement{s}})
	if err != nil {
		return nil, err
	}
	body, err := c.SQL(ctx, http.MethodPost, function, "main", "run", nil, bytes.NewReader(request))
	if err != nil {
		return nil, err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	var response sqlapi.Response
	if err := errors.Join(err, json.Unmarshal(text, &response)); err != nil || response.Error == nil {
		return text, err
	}
	return nil, response.Error
}
