package group

import (
	"context"
	"sync"
)

// backgroundJobs runs the Service's background work, at most one job of each kind per function.
type backgroundJobs struct {
	ctx    context.Context // canceled by stop
	cancel context.CancelFunc
	work   sync.WaitGroup

	mu      sync.Mutex // guards running
	running map[jobKey]bool
}

type jobKey struct{ kind, function string }

// StartJob runs a job in the background, unless one of the same kind is already running for the function. Close cancels
// the job's context and waits for it.
func (s *Service) StartJob(kind, function string, job func(context.Context)) {
	s.jobs.start(kind, function, job)
}

// start runs a job unless it is running already or the Service has stopped, and reports whether it did.
func (j *backgroundJobs) start(kind, function string, job func(context.Context)) bool {
	key := jobKey{kind, function}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.running[key] || j.ctx.Err() != nil {
		return false
	}
	if j.running == nil {
		j.running = map[jobKey]bool{}
	}
	j.running[key] = true
	j.work.Go(func() {
		job(j.ctx)
		j.mu.Lock()
		defer j.mu.Unlock()
		delete(j.running, key)
	})
	return true
}

func (j *backgroundJobs) stop() {
	j.mu.Lock()
	j.cancel()
	j.mu.Unlock()
	j.work.Wait()
}

// changedFunctionSet collects the functions whose replicas have changed, for Run.
type changedFunctionSet struct {
	signal chan struct{}

	mu        sync.Mutex // guards the fields below
	functions map[string]bool
	added     chan struct{} // see next
}

// next returns a channel that is closed by the next call of add.
func (c *changedFunctionSet) next() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.added == nil {
		c.added = make(chan struct{})
	}
	return c.added
}

func (c *changedFunctionSet) add(function string) {
	c.mu.Lock()
	if c.functions == nil {
		c.functions = map[string]bool{}
	}
	c.functions[function] = true
	if c.added != nil {
		close(c.added)
		c.added = nil
	}
	c.mu.Unlock()
	select {
	case c.signal <- struct{}{}:
	default:
	}
}

func (c *changedFunctionSet) take() map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	functions := c.functions
	c.functions = nil
	return functions
}
