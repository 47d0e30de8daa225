package node

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagefile"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// initDatabaseFiles sets up the service that holds the pages of databases.
func (n *Node) initDatabaseFiles() {
	n.files = pagefile.New(pagefile.Config{
		Groups:  n.groups,
		View:    n.View,
		Logger:  n.log,
		Catalog: func() *tenant.Service { return n.sql.Catalog() },
		Resolve: func(m *perigee.Manifest, name string) (function, database string, err error) {
			return sqldb.Resolve(n.View(), m, name, n.Claims())
		},
	})
}

// initSQL sets up the services that run the statements of guests, and the commands of operators.
func (n *Node) initSQL() {
	groups := n.groups
	n.sql = sqldb.New(sqldb.Config{
		Self:   n.Claims(),
		View:   n.View,
		Groups: groups,
		Files:  n.files.Set(),
		Pool: sqlrun.Config{
			Memory:    n.storageMemory().databases,
			TempDir:   string(n.cfg.Dir),
			Full:      n.disk.Full,
			ShareCPU:  n.runtime.ShareCPU,
			ChargeCPU: n.runtime.ChargeCPU,
		},
		MaxPause:   n.cfg.MaxPause,
		Objects:    n.objectStore,
		Locality:   n.objects.Locality(),
		Migrations: n.loadMigrations,
		Observe:    newSQLMetrics(n.metricsRegistry, func() (int, int64) { return n.sql.Stats() }),
	})
	n.sqlAdmin = sqldb.NewAdmin(sqldb.AdminConfig{
		Groups:  groups,
		Pages:   n.files.Set(),
		Self:    n.ID(),
		View:    n.View,
		Bulk:    n.meshLink.Bulk,
		Catalog: n.sql.Catalog(),
		Objects: n.objectStore,
	})
}

// loadMigrations implements sqldb.Config.Migrations. It fetches a bundle that this node does not have.
func (n *Node) loadMigrations(ctx context.Context, rev *perigee.Revision) (fs.FS, error) {
	b, err := n.bundleStore.Load(rev.Bundle)
	if errors.Is(err, bundle.ErrNotFound) || errors.Is(err, bundle.ErrCorrupt) {
		if err = n.replicator.Ensure(ctx, rev, perigee.Held, ""); err == nil {
			b, err = n.bundleStore.Load(rev.Bundle)
		}
	}
	if err != nil {
		return nil, err
	}
	return b.Migrations, nil
}

// newSQLMetrics registers the metrics of the SQL service, and returns the function that records a guest's call.
func newSQLMetrics(reg prometheus.Registerer, stats func() (connections int, memory int64)) func(write bool, outcome string, elapsed time.Duration) {
	calls := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "perigee_sql_calls_total",
		Help: "SQL calls of the JavaScript and Go functions on this node. Label operation: read, write. " +
			"Label outcome: ok, error (of SQLite), invalid, forbidden, not_found, limit, unavailable, unknown_outcome, transaction_lost.",
	}, []string{"operation", "outcome"})
	latency := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "perigee_sql_call_seconds",
		Help:    "Latency of SQL calls, including the network and replication. Label operation: read, write.",
		Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10},
	}, []string{"operation"})
	reg.MustRegister(calls, latency,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "perigee_sql_connections", Help: "SQLite connections that this node has open for functions' databases."},
			func() float64 { connections, _ := stats(); return float64(connections) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "perigee_sql_memory_bytes", Help: "Memory that those connections use, or may use for a running statement."},
			func() float64 { _, memory := stats(); return float64(memory) }),
	)
	for _, operation := range []string{"read", "write"} {
		calls.WithLabelValues(operation, "ok")
		latency.WithLabelValues(operation)
	}
	return func(write bool, outcome string, elapsed time.Duration) {
		operation := "read"
		if write {
			operation = "write"
		}
		calls.WithLabelValues(operation, outcome).Inc()
		latency.WithLabelValues(operation).Observe(elapsed.Seconds())
	}
}
