package devcluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
)

// Member is one node of a cluster, running or not. Its methods are safe for concurrent use. They refer
// to the node's most recent run.
type Member struct {
	Dir        join.Dir
	region     perigee.Region
	currentRun atomic.Pointer[nodeRun]
}

// nodeRun is one run of a node, from start to stop.
type nodeRun struct {
	node      *node.Node
	socket    net.PacketConn
	httpsAddr string
	cancel    context.CancelFunc
	done      chan struct{} // closed when Run has returned
	err       error         // result of Run; read after done
	killed    atomic.Bool   // set if the node was stopped on purpose, so that its error is not reported
}

// wait blocks until the node has stopped and returns its error, unless it was killed.
func (l *nodeRun) wait() error {
	<-l.done
	if l.killed.Load() {
		return nil
	}
	return l.err
}

// ID returns the node's name.
func (m *Member) ID() perigee.NodeID { return m.currentRun.Load().node.ID() }

// Region returns the region that the node is in.
func (m *Member) Region() perigee.Region { return m.region }

// HTTPS returns the address of the node's HTTPS listener.
func (m *Member) HTTPS() string { return m.currentRun.Load().httpsAddr }

// Node returns the running node, or the one that ran last.
func (m *Member) Node() *node.Node { return m.currentRun.Load().node }

// View returns the node's current view of the cluster.
func (m *Member) View() *perigee.View { return m.Node().View() }

// Client returns a client of the node's admin socket.
func (m *Member) Client() *admin.Client { return m.Node().Client() }

// Genesis returns the cluster's first record in decoded and in signed form.
func (m *Member) Genesis() (*record.Genesis, []byte) { return m.Node().Genesis() }

// Running reports whether the node is running.
func (m *Member) Running() bool {
	select {
	case <-m.currentRun.Load().done:
		return false
	default:
		return true
	}
}

// Stop drains and stops the node, as SIGTERM does. It returns the node's error, if any.
func (m *Member) Stop() error {
	l := m.currentRun.Load()
	l.cancel()
	return l.wait()
}

// Kill simulates a crash by closing the node's mesh socket, so its peers receive no leave message.
// All acknowledged writes are on disk.
func (m *Member) Kill() error {
	l := m.currentRun.Load()
	l.killed.Store(true)
	if err := l.socket.Close(); err != nil {
		return err
	}
	return l.wait()
}

// Wait waits until the node stops by itself and returns its error.
func (m *Member) Wait(ctx context.Context) error {
	l := m.currentRun.Load()
	select {
	case <-l.done:
		l.killed.Store(true) // Stop must not report the error again
		return l.err
	case <-ctx.Done():
		return fmt.Errorf("%s is still running: %w", m.ID(), context.Cause(ctx))
	}
}

// waitUntilResponding waits until the admin socket responds.
func (m *Member) waitUntilResponding(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, nodeReadyTimeout)
	defer cancel()
	for {
		if _, err := m.Client().Status(ctx); err == nil {
			return nil
		}
		select {
		case <-m.currentRun.Load().done:
			return fmt.Errorf("%s stopped: %w", m.ID(), m.currentRun.Load().err)
		case <-ctx.Done():
			return fmt.Errorf("%s is not responding after %v", m.ID(), nodeReadyTimeout)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// Restart starts a stopped member again from its directory, on the same ports. If another program has taken a port
// that the operating system chose, the member gets a new one.
func (f *Cluster) Restart(ctx context.Context, m *Member) error {
	if m.Running() {
		return fmt.Errorf("restart %s: the node is still running", m.ID())
	}
	err := f.runAgain(m, m.HTTPS())
	if errors.Is(err, osnet.EADDRINUSE) && f.cfg.Port == 0 {
		err = f.runAgain(m, f.httpsAddr(0))
	}
	if err != nil {
		return err
	}
	return m.waitUntilResponding(ctx)
}

func (f *Cluster) runAgain(m *Member, https string) error {
	socket, err := f.listenMesh(m.region, m.currentRun.Load().socket.LocalAddr().String())
	if err != nil {
		socket, err = f.listenMesh(m.region, anyLoopbackPort())
	}
	if err != nil {
		return err
	}
	return f.runNode(m, socket, https)
}

// DialInspector connects to the inspector of a revision on V8. See workerd.Executable.Inspect.
func (m *Member) DialInspector(ctx context.Context, id perigee.RevisionID) (net.Conn, error) {
	return m.currentRun.Load().node.DialInspector(ctx, id)
}
