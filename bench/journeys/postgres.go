//go:build linux

package main

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

// startPostgres runs PostgreSQL on a machine in Frankfurt. The lab ends it.
func (w *world) startPostgres(ctx context.Context) error {
	programs, err := postgresDir()
	if err != nil {
		return err
	}
	machine, err := w.lab.Node("postgres", "fra")
	if err != nil {
		return err
	}

	// PostgreSQL refuses to run as root. Its own IPC namespace frees its shared memory when it is killed.
	unprivileged := func(program string, args ...string) []string {
		return slices.Concat([]string{"--map-user=65534", "--map-group=65534", "--ipc", filepath.Join(programs, program), "-D", "data"}, args)
	}
	initdb := unprivileged("initdb", "-U", "postgres", "--no-sync", "--no-locale")
	if _, err := machine.Run(ctx, "unshare", initdb...); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(machine.Dir, "data", "pg_hba.conf"), []byte("host all all all trust\n"), 0o600); err != nil {
		return err
	}
	server := unprivileged("postgres", "-h", machine.Addr().String(), "-k", "", "-c", "dynamic_shared_memory_type=mmap")
	if err := machine.StartProgram("unshare", server...); err != nil {
		return err
	}

	w.postgres = netip.AddrPortFrom(machine.Addr(), 5432).String()
	return cluster.Until(ctx, time.Minute, "wait for PostgreSQL", func() error {
		conn, err := machine.Dial(ctx, "tcp", w.postgres)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// postgresDir returns the directory of the server's programs, which Debian does not put on PATH.
func postgresDir() (string, error) {
	if path, err := exec.LookPath("initdb"); err == nil {
		return filepath.Dir(path), nil
	}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 {
		return filepath.Dir(found[0]), nil
	}
	return "", errors.New("initdb is not installed: install PostgreSQL's server, or leave out the part apps")
}
