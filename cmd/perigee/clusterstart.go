package main

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
)

const serviceStartTimeout = time.Minute

// checkServiceCanStart runs before any file is written, so that `cluster init --start` can be repeated after a refusal.
func checkServiceCanStart(ctx context.Context, cfg configs.Node) error {
	if exists(systemConfigFile) {
		return fmt.Errorf("%s already exists: start its node with `%s`, or move it away to start over", systemConfigFile, startCommand(systemConfigFile))
	}
	if err := systemctl(ctx, "cat", "perigee"); err != nil {
		return fmt.Errorf("--start needs the systemd service of the package: install that, or leave out --start and use `perigee node run`: %w", err)
	}
	if err := checkPorts(adaptListenAddresses(cfg)); err != nil {
		return fmt.Errorf("nothing was created: %w", err)
	}
	return nil
}

// startService starts the node now and at each boot, and waits until it is ready.
func startService(ctx context.Context, adminSocket string) error {
	if err := systemctl(ctx, "enable", "--now", "perigee"); err != nil {
		return fmt.Errorf("the cluster was created, but its node did not start: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, serviceStartTimeout)
	defer cancel()
	for client := admin.NewSocketClient(admin.SocketPath(adminSocket)); backoff.Sleep(ctx, 100*time.Millisecond); {
		if s, err := client.Status(ctx); err == nil && s.Ready {
			return nil
		}
	}
	return fmt.Errorf("the cluster was created, but its node is not ready: see `journalctl -u perigee`: %w", ctx.Err())
}

func systemctl(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl %s: %w\n%s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}
