//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/s3test"
	"github.com/perigee-edge/perigee/internal/test/survive"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

type s3Part func(ctx context.Context, dir string, s3 *s3test.Server) error

// withS3 gives a part a SeaweedFS server.
func withS3(part s3Part) func(context.Context, string) error {
	return withServer(s3test.Run, "bin/seaweedfs/bin/weed", part)
}

func withGarage(part s3Part) func(context.Context, string) error {
	return withServer(s3test.RunGarage, "bin/garage/bin/garage", part)
}

func withServer(run func(context.Context, string, string) (*s3test.Server, error), program string, part s3Part) func(context.Context, string) error {
	return func(ctx context.Context, dir string) error {
		path, err := filepath.Abs(program)
		if err := errors.Join(err, os.Mkdir(filepath.Join(dir, "s3"), 0o700)); err != nil {
			return err
		}
		s3, err := run(ctx, path, filepath.Join(dir, "s3"))
		if err != nil {
			return err
		}
		defer s3.Stop()
		return part(ctx, dir, s3)
	}
}

// backupCluster has one function with sqlSchema, and the S3 services "vault" in fra and "abroad" in wdc.
type backupCluster struct {
	*survive.Cluster
	cfg     survive.ClusterConfig
	proxy   *s3test.Proxy
	client  client // at the first primary
	enabled bool
}

func (b *bench) withBackup(ctx context.Context, dir string, s3 *s3test.Server, nodes int, manifest string, use func(*backupCluster) error) error {
	return b.withCluster(dir, nodes, func(cfg survive.ClusterConfig) (err error) {
		c := &backupCluster{cfg: cfg, proxy: s3.Proxy()}
		defer c.proxy.Close()
		c.proxy.Prefix = rand.Text()
		if c.Cluster, err = cfg.Start(ctx); err != nil {
			return err
		}
		defer c.Kill()
		c.Kill()
		if err := errors.Join(c.addServices(), c.Restart(ctx), c.Deploy(ctx, function, manifest)); err != nil {
			return err
		}
		primary, err := c.WaitReplicated(ctx, function)
		if err != nil {
			return err
		}
		c.client = newClient(c.DataDir(primary))
		if err := c.client.run(ctx, sqlapi.Statement{SQL: sqlSchema}); err != nil {
			return err
		}
		return use(c)
	})
}

func (c *backupCluster) nodeFile(i int, name string) string {
	return filepath.Join(filepath.Dir(string(c.DataDir(i))), name)
}

func (c *backupCluster) addServices() error {
	service := func(name, region string) string {
		p := c.proxy
		return fmt.Sprintf("{name = %q, region = %q, endpoint = %q, bucket = %q, prefix = %q, credentials = %q}", name, region, p.Endpoint, p.Bucket, p.Prefix+"/"+name, p.Credentials)
	}
	for i := range c.cfg.Nodes {
		text, err := os.ReadFile(c.nodeFile(i, "node.toml"))
		if err != nil {
			return err
		}
		text = regexp.MustCompile(`(?m)^s3_services.*`).ReplaceAll(text, nil)
		text = fmt.Appendf(nil, "s3_services = [%s, %s]\n%s", service("vault", "fra"), service("abroad", "wdc"), text)
		if err := os.WriteFile(c.nodeFile(i, "node.toml"), text, 0o600); err != nil {
			return err
		}
	}
	return nil
}

func (c *backupCluster) command(ctx context.Context, args ...string) error {
	if out, err := c.Command(ctx, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("perigee %v: %w\n%s", args, err, out)
	}
	return nil
}

// switchBackup returns once the backup to vault is current, or off.
func (c *backupCluster) switchBackup(ctx context.Context, on bool) error {
	if on == c.enabled {
		return nil
	}
	c.enabled = on
	if !on {
		return c.command(ctx, "backup", "disable", "vault")
	}
	// A new S3 server can refuse writes for a while, even after it has accepted one.
	if err := await(ctx, func() error { return c.command(ctx, "backup", "enable", "vault") }); err != nil {
		return err
	}
	return c.awaitBackup(ctx)
}

func (c *backupCluster) awaitBackup(ctx context.Context) error {
	return c.command(ctx, "backup", "status", "--wait", "15m")
}

// restore runs `perigee restore` in an empty directory.
func (c *backupCluster) restore(ctx context.Context, flags ...string) (launch.Node, *restoreCost, error) {
	n, p := launch.Node{Program: c.cfg.Program, Dir: filepath.Join(c.cfg.Dir, "restored"), Log: c.cfg.Log}, c.proxy
	mesh, err := freeport.Addr(c.cfg.Host)
	if err := errors.Join(err, os.Mkdir(n.Dir, 0o700)); err != nil {
		return n, nil, err
	}
	args := []string{
		"restore", "s3://" + p.Bucket + "/" + p.Prefix + "/vault", "--endpoint", p.Endpoint, "--credentials", p.Credentials,
		"--region", "fra", "--key", c.nodeFile(0, "operator.key"),
	}
	cmd := n.Command(ctx, slices.Concat(args, flags, launch.Listeners{Mesh: mesh}.Flags())...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	process, err := launch.Start(cmd)
	if err != nil {
		return n, nil, err
	}
	peak := awaitPeakMemory(process)
	if !cmd.ProcessState.Success() {
		return n, nil, fmt.Errorf("perigee restore: %v\n%s", cmd.ProcessState, &out)
	}
	return n, &restoreCost{cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), peak}, nil
}

type restoreCost struct {
	cpu       time.Duration
	memoryMiB float64
}

// awaitPeakMemory polls a process until it exits, because getrusage includes the peak of its parent.
func awaitPeakMemory(p *launch.Process) (mib float64) {
	for {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID())) // it may have exited
		_, rest, _ := bytes.Cut(status, []byte("VmHWM:"))
		var kib float64
		if _, err := fmt.Sscan(string(rest), &kib); err == nil {
			mib = kib / 1024
		}
		select {
		case <-p.Exited():
			return mib
		case <-time.After(5 * time.Millisecond):
		}
	}
}
