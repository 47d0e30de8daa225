package process

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/runtime"
)

// RunCommand runs a command in an instance of its own, and returns its exit status. As with `docker run`, the command
// follows the image's entry point. That of a Lambda image is left out, because it takes only the name of a handler.
func (e *Executor) RunCommand(ctx context.Context, spec Spec, c runtime.Command) (status int, used runtime.Usage, err error) {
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

	args := c.Args
	if p.lambda == nil {
		args = slices.Concat(spec.Process.Entrypoint, args)
	}
	if err := in.create(ctx, args, spec.Process.Env, c.Stdout, c.Stderr); err != nil {
		return 0, used, err
	}
	if err := in.box.Start(ctx); err != nil {
		return 0, used, err
	}
	status, err = in.awaitCommand(ctx)
	in.stop()
	return status, runtime.Usage{Start: runtime.StartFresh, Wall: time.Since(in.createdAt), Final: true}, err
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
			if exit.Err != nil || exit.OOM {
				return 0, in.exitError()
			}
			return exit.Code, nil
		}
	}
}
