package dashboard

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// nodesTimeout is how long the connected node may take to list the nodes before the dashboard tries another.
const nodesTimeout = 5 * time.Second

// connection is the connection that queries share.
type connection struct {
	mu       sync.Mutex // guards the fields below, and is held while connecting
	cluster  Cluster    // nil = not connected
	close    func()
	err      error // why the last attempt failed
	failedAt time.Time
}

// connect returns the shared connection. It has no timeout, because Config.Connect may have to try many dead nodes.
// Callers that have waited for an attempt share its error.
func (s *Server) connect() (Cluster, error) {
	c, began := &s.conn, time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cluster != nil {
		return c.cluster, nil
	}
	if c.failedAt.After(began) {
		return nil, c.err
	}
	cluster, close, err := s.cfg.Connect(s.ctx, "")
	if err != nil {
		c.err, c.failedAt = err, time.Now()
		return nil, err
	}
	c.cluster, c.close = cluster, close
	return cluster, nil
}

func (c *connection) drop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cluster != nil {
		c.close()
		c.cluster = nil
	}
}

// queryNodes lists the nodes. Every page does so first, so this is where a lost connection is replaced.
func (s *Server) queryNodes(ctx context.Context, c Cluster) ([]admin.NodeStatus, error) {
	first, cancel := context.WithTimeout(ctx, nodesTimeout)
	defer cancel()
	if nodes, err := c.Nodes(first); err == nil {
		return nodes, nil
	}
	s.conn.drop()
	c, err := s.connect()
	if err != nil {
		return nil, err
	}
	second, cancel := context.WithTimeout(s.ctx, queryTimeout) // connecting may have outlasted ctx
	defer cancel()
	return c.Nodes(second)
}

// callNode calls f with a connection to a node, or with the shared connection if node is "".
func (s *Server) callNode(ctx context.Context, node perigee.NodeID, f func(Cluster) error) error {
	if node == "" {
		c, err := s.connect()
		if err != nil {
			return err
		}
		return f(c)
	}
	c, close, err := s.cfg.Connect(ctx, node)
	if err != nil {
		return err
	}
	defer close()
	return f(c)
}
