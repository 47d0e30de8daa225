// Package commands keeps the one-off commands of a node: it runs each at most once, holds its output for clients that may
// come and go, and remembers its result for a while. Package command describes the protocol.
//
// Each command has a goroutine, which has ended when Run returns. Nothing is stored on disk, so commands end with the
// process. A request that was signed before the process started is refused, because an earlier process may have run it.
package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/command"
)

const (
	maxRunningPerFunction = 8
	maxKeptPerFunction    = 1000
	// retention is how long a result is kept. It exceeds Job.StartWindow, so a request cannot be replayed.
	retention = 15 * time.Minute
	// maxKeptOutputs is how many finished commands of a function keep their output.
	maxKeptOutputs = 8
)

var (
	errStopped      = errors.New("it was stopped on request")
	errNodeStopping = errors.New("its node was stopped or upgraded")
)

// Config holds the dependencies of a Runner.
type Config struct {
	// Exec runs one command and returns its exit status.
	Exec func(ctx context.Context, job *Job, args []string, stdout, stderr io.Writer) (int, error)
	// Record is called when a command starts and when it ends.
	Record func(command.Info)
	// Announce is called after Record, in a goroutine of its own.
	Announce func(command.Info)
}

// Job describes what to run.
type Job struct {
	Info      command.Info
	Revision  *perigee.Revision
	Residency []string   // the residency rule of the function when the job was accepted
	Commands  [][]string // they run in order until one fails
	Timeout   time.Duration

	Entrypoint []string // see command.Request
	TakesInput bool     // Feed supplies the standard input
	input      *input

	Signed      time.Time     // when the request was signed
	StartWindow time.Duration // how long after that it can start the job; less than 15 minutes

	// Admit, if it is not nil, can refuse the job. Releasing already reports the job while Admit runs.
	Admit func() error
}

type run struct {
	Job
	stop   context.CancelCauseFunc
	output output

	refusal  error         // the error of Admit
	admitted chan struct{} // closed when refusal is final
}

// Runner is safe for concurrent use.
type Runner struct {
	config  Config
	created time.Time

	mu       sync.Mutex        // guards the fields below, and the Info of each run
	runs     map[string][]*run // by function, oldest first
	stopping bool
	running  sync.WaitGroup
}

// New returns a Runner without commands.
func New(config Config) *Runner {
	return &Runner{config: config, created: time.Now(), runs: map[string][]*run{}}
}

// Run discards old results until ctx is canceled, and then stops all commands.
func (r *Runner) Run(ctx context.Context) error {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
			r.forget(func(j *run) bool { return !j.Info.Ended.IsZero() && time.Since(j.Info.Ended) > retention })
		}
	}
	r.mu.Lock()
	r.stopping = true
	for _, runs := range r.runs {
		for _, j := range runs {
			j.stop(errNodeStopping)
		}
	}
	r.mu.Unlock()
	r.running.Wait()
	return nil
}

// Drain refuses new commands, and waits until the running ones have ended or ctx is canceled.
func (r *Runner) Drain(ctx context.Context) {
	r.mu.Lock()
	r.stopping = true
	var all []*run
	for _, runs := range r.runs {
		all = append(all, runs...)
	}
	r.mu.Unlock()
	for _, j := range all {
		j.output.awaitDelivery(ctx)
	}
}

// Start starts a job unless it has been started before.
func (r *Runner) Start(job Job) error {
	ctx, stop := context.WithCancelCause(context.Background())
	j := &run{Job: job, stop: stop, admitted: make(chan struct{})}
	j.Info.Started = time.Now().UTC()
	if job.TakesInput {
		j.input = newInput()
	}
	j.output.readAt = time.Now() // the caller is about to read
	if known, err := r.register(j); known != nil || err != nil {
		stop(nil)
		if known != nil {
			<-known.admitted
			return known.refusal
		}
		return err
	}
	if job.Admit != nil {
		j.refusal = job.Admit()
	}
	close(j.admitted)
	if j.refusal != nil {
		r.forget(func(other *run) bool { return other == j })
		stop(nil)
		j.output.close()
		r.running.Done()
		return j.refusal
	}
	r.record(j.Info)
	go r.execute(ctx, j)
	return nil
}

// register adds j, or returns the run that has its ID.
func (r *Runner) register(j *run) (known *run, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	name, node := j.Info.Function, j.Info.Node
	running := 0
	for _, other := range r.runs[name] {
		if other.Info.ID == j.Info.ID {
			return other, nil
		}
		if other.Info.Ended.IsZero() {
			running++
		}
	}
	switch signed := j.Signed; {
	case r.stopping:
		return nil, fmt.Errorf("%s is stopping: try again", node)
	case signed.Before(r.created.Truncate(time.Millisecond)):
		return nil, fmt.Errorf("%s has restarted since the command was sent, and may have run it before: see `perigee history %s` before you run it again", node, name)
	case time.Since(signed).Abs() > j.StartWindow:
		return nil, fmt.Errorf("the command was signed at %s, which is too far from the time on %s", signed.Format(time.RFC3339), node)
	case running >= maxRunningPerFunction && !j.Info.Release:
		return nil, fmt.Errorf("%d commands of %s are running on %s, which is the limit: wait for one, or stop it with `perigee run --stop`", running, name, node)
	case len(r.runs[name]) >= maxKeptPerFunction && !j.Info.Release:
		return nil, fmt.Errorf("%d commands of %s ran on %s within %v, which is the limit: try again later", maxKeptPerFunction, name, node, retention)
	}
	r.runs[name] = append(r.runs[name], j)
	r.running.Add(1)
	return nil, nil
}

func (r *Runner) execute(ctx context.Context, j *run) {
	defer r.running.Done()
	defer j.stop(nil)
	if j.input != nil {
		defer close(j.input.ended)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, j.Timeout, fmt.Errorf("it exceeded its time limit of %v", j.Timeout))
	defer cancel()
	var exit int
	var err error
	for _, args := range j.Commands {
		if exit, err = r.config.Exec(ctx, &j.Job, args, stream{ctx, &j.output, false}, stream{ctx, &j.output, true}); exit != 0 || err != nil {
			break
		}
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	r.mu.Lock()
	j.Info.Ended, j.Info.Exit, j.Commands = time.Now().UTC(), exit, nil
	if err != nil {
		j.Info.Error = err.Error()
	}
	info, runs := j.Info, r.runs[j.Info.Function]
	for _, old := range runs[:max(0, len(runs)-maxKeptOutputs)] {
		old.output.discardIfUnattended()
	}
	r.mu.Unlock()
	r.record(info)
	j.output.close()
}

func (r *Runner) record(info command.Info) {
	r.config.Record(info)
	r.running.Go(func() { r.config.Announce(info) })
}

func (r *Runner) forget(obsolete func(*run) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, runs := range r.runs {
		var kept []*run
		for _, j := range runs {
			if !obsolete(j) {
				kept = append(kept, j)
			}
		}
		r.runs[name] = kept
		if kept == nil {
			delete(r.runs, name)
		}
	}
}

// find returns the oldest run of a function that matches, and its current Info.
func (r *Runner) find(function string, match func(command.Info) bool) (*run, command.Info) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, j := range r.runs[function] {
		if match(j.Info) {
			return j, j.Info
		}
	}
	return nil, command.Info{}
}

// Lookup returns a command that is running or has ended recently.
func (r *Runner) Lookup(function, id string) (command.Info, bool) {
	j, info := r.find(function, func(i command.Info) bool { return i.ID == id })
	return info, j != nil
}

// Releasing returns a running release command of a function, other than the one with the ID except.
func (r *Runner) Releasing(function, except string) (command.Info, bool) {
	j, info := r.find(function, func(i command.Info) bool { return i.Release && i.Ended.IsZero() && i.ID != except })
	return info, j != nil
}

// Running returns a command that is running, of any function.
func (r *Runner) Running() (command.Info, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, runs := range r.runs {
		for _, j := range runs {
			if j.Info.Ended.IsZero() {
				return j.Info, true
			}
		}
	}
	return command.Info{}, false
}

// Poll answers a call. Except for the first one, it waits up to command.PollTime for news. mayRead reports whether the
// output may be sent to the caller under a residency rule.
func (r *Runner) Poll(ctx context.Context, function, id string, at command.Cursor, mayRead func(residency []string) bool) (command.Status, error) {
	j, _ := r.find(function, func(i command.Info) bool { return i.ID == id })
	if j == nil {
		return command.Status{}, fmt.Errorf("the node does not know command %s: it never started, ended more than %v ago, or was cut off by a restart; see `perigee history %s`", id, retention, function)
	}
	if at.Stop {
		j.stop(errStopped)
	}
	wait := command.PollTime
	if at.Start {
		wait = 0
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	s := j.output.read(ctx, at.From, !mayRead(j.Residency))
	r.mu.Lock()
	defer r.mu.Unlock()
	s.Info = j.Info
	if s.Withheld {
		s.Info = s.Info.Public()
	}
	return s, nil
}
