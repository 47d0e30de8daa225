package dev

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/filelock"
)

// runCommand deploys the projects without watching them, and returns the result of Command.
func (d *session) runCommand(ctx context.Context) error {
	failures := map[*function]error{}
	d.deployAll(func(f *function) { failures[f] = f.tryDeploy(ctx) })

	var functions []FunctionInfo
	var errs []error
	for _, f := range d.functions {
		if err := failures[f]; err != nil {
			errs = append(errs, fmt.Errorf("%s%w", d.label(f.name), err))
		}

		// Some clients resolve localhost only to ::1, or send it to a web proxy.
		url := strings.Replace(f.proxy.address, "localhost", d.Address.localIP(), 1)
		functions = append(functions, FunctionInfo{Name: f.name, URL: url})
	}
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	return d.Command(functions)
}

// lockProject lets the sessions of one project build in turn, because they write the same files. If the file system has no
// locks, or ctx is canceled, the build goes ahead without one.
func lockProject(ctx context.Context, dir string) (unlock func()) {
	f, err := os.Open(dir)
	if err != nil {
		return func() {} // the build reports it
	}
	for errors.Is(filelock.TryLock(f), filelock.ErrHeld) {
		if !backoff.Sleep(ctx, 20*time.Millisecond) {
			break
		}
	}
	return func() { f.Close() }
}
