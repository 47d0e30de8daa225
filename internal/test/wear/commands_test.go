//go:build linux && amd64

package wear

import (
	"context"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
)

func (c *cluster) commands(t *testing.T) []operation {
	c.setSecret(t, 0)
	site := c.proxyProject(t, "site", "secrets = [\"TOKEN\"]\n")
	c.deployOnce(t, "site", site)

	// Nodes keep the records and the history of each change, and the certificate of each host until it expires.
	change := resources{heapBytes: 24 << 10}
	host := resources{heapBytes: 48 << 10, files: 4}
	return []operation{
		{name: "status", count: 4, run: c.readStatus},
		{name: "follow logs", count: 4, run: c.followLogs},
		{name: "secret", count: 4, run: c.setSecret, keeps: change},
		{name: "deploy", count: 3, run: func(t *testing.T, _ int) { c.deploy(t, site, project.Options{}) }, keeps: change},
		{name: "preview", count: 2, run: c.previewAndRemove, keeps: host},
	}
}

func (c *cluster) readStatus(t *testing.T, _ int) {
	_, err := c.Operator().ClusterStatus(t.Context())
	must(t, err)
}

func (c *cluster) followLogs(t *testing.T, _ int) {
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := c.Operator().Logs(ctx, "site", admin.LogsQuery{Follow: true}, func(admin.LogEvent) error { return nil })
	if ctx.Err() == nil {
		t.Fatalf("the log ended early: %v", err)
	}
}

func (c *cluster) setSecret(t *testing.T, n int) {
	_, _, err := c.Operator().SetSecret(t.Context(), "site", "TOKEN", fmt.Append(nil, n), &perigee.Policy{})
	must(t, err)
}

func (c *cluster) previewAndRemove(t *testing.T, n int) {
	preview := perigee.Environment{Name: perigee.PreviewEnvironment, Branch: fmt.Sprint("b", n), TTL: perigee.DefaultPreviewTTL}
	settings := fmt.Sprintf("[sql.db]\n[state.kv]\n[environments.preview]\nnext = %q\n", c.origin.URL)
	name := c.deploy(t, c.proxyProject(t, "data", settings), project.Options{Environment: preview})
	c.client.CloseIdleConnections()

	_, err := c.Operator().Remove(t.Context(), name)
	must(t, err)
}

func (c *cluster) membership(*testing.T) []operation {
	return []operation{
		{name: "restart", count: 1, run: c.restartNode, keeps: resources{files: 3}}, // a stop closes the hour of usage
		// Package devcluster keeps each stopped node in this process's heap.
		{name: "join and remove", count: 1, run: c.joinAndRemove, keeps: resources{heapBytes: math.MaxInt32}},
	}
}

func (c *cluster) restartNode(t *testing.T, _ int) {
	m := c.nodes[2]
	must(t, m.Stop())
	must(t, c.Restart(t.Context(), m))
	must(t, c.WaitInSync(t.Context()))
}

func (c *cluster) joinAndRemove(t *testing.T, _ int) {
	m, err := c.Join(t.Context(), "par")
	must(t, err)
	must(t, c.WaitInSync(t.Context()))

	must(t, m.Stop())
	_, err = c.Operator().Revoke(t.Context(), record.Revoke{Node: m.ID()})
	must(t, err)
}
