package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime"
)

// serverSeconds is how long a command must keep the port open to be taken for the server. A migration may open it briefly.
const serverSeconds = 10

// CommandOptions are the settings of a command that only containers have.
type CommandOptions struct {
	Stdin      io.Reader // may be nil
	Entrypoint []string  // takes precedence over container.run_entrypoint unless it is nil
	Release    bool      // a deploy waits for the command
}

// RunCommand runs a command in an instance of its own, and returns its exit status. As with `docker run`, the command
// follows the image's entry point. That of a Lambda image is left out, because it takes only the name of a handler.
func (e *Executor) RunCommand(ctx context.Context, spec Spec, c runtime.Command, o CommandOptions) (status int, used runtime.Usage, err error) {
	p := e.newPool(spec)
	e.mu.Lock()
	in, err := p.addInstanceLocked()
	if err == nil {
		e.goroutines.Add(1)
	}
	e.mu.Unlock()
	if err != nil {
		return 0, used, err
	}
	defer e.goroutines.Done()
	defer in.close()

	in.stdin, in.output.echo = o.Stdin, c.Stderr
	entrypoint, inherited := p.commandEntrypoint(o)
	args := slices.Concat(entrypoint, c.Args)
	if err := in.create(ctx, args, spec.Process.Env, c.Stdout, c.Stderr); err != nil {
		return 0, used, err
	}
	if err := in.box.Start(ctx); err != nil {
		return 0, used, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if inherited && len(entrypoint) > 0 {
		e.goroutines.Go(func() { in.watchForServer(ctx, o.Release, cancel) })
	}
	status, err = in.awaitCommand(ctx)
	in.stop()
	return status, runtime.Usage{Start: runtime.StartFresh, Wall: time.Since(in.createdAt), Final: true}, err
}

// commandEntrypoint returns the words before a command, and whether they are those of the function's own process.
func (p *pool) commandEntrypoint(o CommandOptions) (words []string, inherited bool) {
	words = o.Entrypoint
	if words == nil {
		words = p.manifest.Container.RunEntrypoint
	}
	switch {
	case words == nil && p.lambda == nil:
		return p.spec.Process.Entrypoint, true
	case slices.Equal(words, []string{""}): // Docker's notation
		return nil, false
	}
	return words, false
}

// watchForServer notices an entry point that ignores the command and starts the server, which would never exit.
func (in *instance) watchForServer(ctx context.Context, release bool, fail context.CancelCauseFunc) {
	process := &in.pool.spec.Process
	for open := 0; open < serverSeconds; {
		if !backoff.Sleep(ctx, time.Second) {
			return
		}
		conn, err := in.box.Dial(ctx, process.Port)
		if err != nil {
			open = 0
			continue
		}
		conn.Close()
		open++
	}
	err := fmt.Errorf("the entry point `%.200s` has started a server on port %d: set container.run_entrypoint = [] to run commands without it, or repeat it in that key if this is intended",
		strings.Join(process.Entrypoint, " "), process.Port)
	if release {
		fail(err)
	} else {
		in.output.report(err.Error())
	}
}

func (in *instance) awaitCommand(ctx context.Context) (status int, _ error) {
	meter := time.NewTicker(MeterInterval)
	defer meter.Stop()
	for {
		select {
		case <-meter.C:
			_ = in.meter() // a spent budget must not cut off a migration
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		case <-in.inService.Done():
			return 0, errors.New("the node is stopping")
		case <-in.box.Done():
			exit := in.box.Exit()
			if exit.Err != nil || exit.OOM || exit.Evicted != "" {
				return 0, in.exitError()
			}
			return exit.Code, nil
		}
	}
}
