package dev

import (
	"context"
	"errors"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// runCommand deploys the project once, and returns the result of Command.
func (d *session) runCommand(ctx context.Context) error {
	if err := d.tryDeploy(ctx); err != nil {
		return err
	}
	// Some clients resolve localhost only to ::1, or send it to a web proxy.
	return d.Command(strings.Replace(d.proxy.address, "localhost", d.Address.localIP(), 1))
}

// lockProject lets the sessions of one project build in turn, because they write the same files. If the file system has no
// locks, or ctx is canceled, the build goes ahead without one.
func lockProject(ctx context.Context, dir string) (unlock func()) {
	f, err := os.Open(dir)
	if err != nil {
		return func() {} // the build reports it
	}
	for errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		if !backoff.Sleep(ctx, 20*time.Millisecond) {
			break
		}
	}
	return func() { f.Close() }
}
