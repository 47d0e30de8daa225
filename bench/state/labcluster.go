//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

var (
	nearLink  = lab.LinkConfig{RTT: time.Millisecond}
	farLink   = lab.LinkConfig{RTT: 100 * time.Millisecond}
	lossyLink = lab.LinkConfig{RTT: 100 * time.Millisecond, Loss: 0.01}
)

// labCluster is three nodes on emulated links. The first is the primary of all functions.
type labCluster struct {
	*cluster.Cluster
	primary client
}

// startLabCluster returns once all functions have three replicas. The caller must close the Lab.
func (b *bench) startLabCluster(ctx context.Context, program, dir string, functions map[string]string) (*labCluster, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	l, err := lab.New(lab.Config{Binary: program, Dir: dir, Bandwidth: 200e6, Seed: b.seed})
	if err != nil {
		return nil, err
	}

	c := &labCluster{}
	if err := c.start(ctx, l, functions); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return c, nil
}

func (c *labCluster) start(ctx context.Context, l *lab.Lab, functions map[string]string) (err error) {
	c.Cluster, err = cluster.Create(ctx, l, "fra-1", "fra")
	if err != nil {
		return err
	}
	first := c.Members()[0]
	c.primary = newClient(node.Dir(filepath.Join(first.Dir, "data")))

	// The only node becomes the primary.
	for name, manifest := range functions {
		if err := c.deploy(ctx, name, manifest); err != nil {
			return err
		}
	}
	for _, region := range []perigee.Region{"ams", "par"} {
		if _, err := c.Join(ctx, perigee.NodeID(region+"-1"), region, lab.NodeConfig{}); err != nil {
			return err
		}
	}
	c.setLinks(nearLink)

	for name := range functions {
		err := cluster.Until(ctx, 5*time.Minute, "three replicas of "+name, func() error {
			r, err := c.primary.StateReplication(ctx, name)
			if r == nil || r.Changing || r.Guarantee != perigee.GuaranteeMajority {
				return errors.Join(fmt.Errorf("the replication is %v", r), err)
			}
			return c.primary.MoveState(ctx, name, first.ID) // so that it stays there
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *labCluster) deploy(ctx context.Context, name, manifest string) error {
	first := c.Members()[0]
	f, err := cluster.NewFunction(filepath.Join(first.Dir, "functions", name), name, wasmtest.Answer("ok"), manifest, nil)
	if err != nil {
		return err
	}
	operator, err := c.Operator(ctx, first)
	if err != nil {
		return err
	}
	_, err = f.Deploy(ctx, operator)
	return err
}

func (c *labCluster) setLinks(link lab.LinkConfig) {
	nodes := c.Lab.Nodes()
	for i, a := range nodes {
		for _, b := range nodes[:i] {
			c.Lab.Link(a, b, link)
		}
	}
}

// totals is the consumption of all three nodes.
type totals struct{ cpuSeconds, diskBytes, sentBytes float64 }

// consumption returns what the nodes use while work runs.
func (c *labCluster) consumption(work func() error) (totals, error) {
	before, errBefore := c.totals()
	err := work()
	after, errAfter := c.totals()

	return totals{
		cpuSeconds: after.cpuSeconds - before.cpuSeconds,
		diskBytes:  after.diskBytes - before.diskBytes,
		sentBytes:  after.sentBytes - before.sentBytes,
	}, errors.Join(errBefore, err, errAfter)
}

func (c *labCluster) totals() (t totals, err error) {
	for _, m := range c.Members() {
		u, errCPU := readUsage(m.PID())
		counters, errDisk := os.ReadFile(fmt.Sprintf("/proc/%d/io", m.PID()))
		err = errors.Join(err, errCPU, errDisk)

		t.cpuSeconds += u.cpu.Seconds()
		t.diskBytes += sumLines(counters, "write_bytes:")
		t.sentBytes += float64(m.Traffic().SentBytes)
	}
	return t, err
}

// metric returns the sum of all series of one of a node's metrics that has labels.
func metric(ctx context.Context, m *cluster.Member, name string) (float64, error) {
	inNamespace := http.Client{Transport: &http.Transport{
		DialContext:       func(_ context.Context, network, addr string) (net.Conn, error) { return m.Dial(ctx, network, addr) },
		DisableKeepAlives: true,
	}}
	resp, err := inNamespace.Get("http://127.0.0.1:9443/metrics")
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	return sumLines(text, name+"{"), err
}

// sumLines adds up the numbers that end the lines with a prefix.
func sumLines(text []byte, prefix string) (sum float64) {
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, prefix) {
			fields := strings.Fields(line)
			value, _ := strconv.ParseFloat(fields[len(fields)-1], 64) // both formats have a number there
			sum += value
		}
	}
	return sum
}
