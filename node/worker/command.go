package worker

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/worker/commands"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/process"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
	"github.com/perigee-edge/perigee/storage/sqldb"
)

// RunCommand runs one command of a job with the code, secrets and outbound rules of its revision, and returns the exit
// status. The command counts as one request in the function's usage.
func (l *Local) RunCommand(ctx context.Context, job *commands.Job, args []string, stdout, stderr io.Writer) (int, error) {
	r, rev := l.replicator, job.Revision
	defer r.UseRevision(rev)() // keeps garbage collection away from its bundle and layers

	// A spent budget does not stop a release command, because raising the budget takes a deploy.
	spending, err := l.budgets.For(rev.Manifest.Name).Begin(ctx, nil)
	if err != nil && !job.Info.Release {
		return 0, err
	}
	defer spending.End()

	// The empty node ID lets the bundle come from any node that advertises it.
	if err := r.Ensure(ctx, rev, perigee.Held, ""); err != nil {
		return 0, err
	}

	// Fetch checks each image layer's size, and the manifest's proof that the function may use it, since functions share
	// stored layers. Ensure skips that for a container that this node could not run and only holds for its peers.
	if err := r.Fetch(ctx, rev, ""); err != nil {
		return 0, err
	}
	b, err := r.cfg.Store.Load(rev.Bundle)
	if err == nil {
		err = b.CheckContainer(&rev.Manifest)
	}
	if err != nil {
		return 0, fmt.Errorf("read the bundle: %w", err)
	}

	// A JavaScript bundle has separate programs for its commands.
	if b.Source != nil && !strings.HasSuffix(rev.Manifest.Source, ".py") {
		program := *b
		if program.Source, args, err = engine.SelectCommand(b.Source, args); err != nil {
			return 0, err
		}
		b = &program
	}

	// The author's scope decides to which queues a guest may send, and a command runs the code of whoever starts it.
	asCaller := *rev
	asCaller.Author = job.Info.Key
	spec := r.newSpec(rev, b)
	spec.command = process.CommandOptions{Stdin: job.Stdin(), Entrypoint: job.Entrypoint, Release: job.Info.Release}

	transports, err := r.bindings.addEnvAndTransports(ctx, &asCaller, b, spec)
	defer transports.close()
	if err != nil {
		return 0, err
	}

	// WithCommand gives its SQL statements the limits of an operator.
	status, used, err := r.executorOf(rev).RunCommand(sqldb.WithCommand(ctx), spec, runtime.Command{Args: args, Stdout: stdout, Stderr: stderr})
	if used.Start != "" { // the guest has started
		meter := requestUsage{
			table:    l.usage,
			spending: spending,
			key:      ownUsageKey(rev, r.cfg.Self().Region),
		}
		meter.recordUsage(used, usage.Counts{})
	}
	return status, err
}
