//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/node/trigger/queue"
)

const (
	queueName     = "jobs"
	deliveryBatch = 100
	sendBatch     = 1000
)

// measureDrain compares a backlog of a million messages with three backlogs of a tenth of that.
func (b *bench) measureDrain(ctx context.Context, dir string) error {
	const large = 1 // its position among the backlogs
	var backlogs []*backlog
	for i, size := range []int{100_000, large: 1_000_000, 100_000, 100_000} {
		l, err := newBacklog(ctx, filepath.Join(dir, fmt.Sprint(i)), b.scaled(size))
		if err != nil {
			return err
		}
		defer l.stop()
		backlogs = append(backlogs, l)
	}
	prepared()
	var elapsed, cpu []time.Duration
	for _, l := range backlogs {
		before, errBefore := readUsage(os.Getpid())
		took, err := l.drain(ctx)
		after, errAfter := readUsage(os.Getpid())
		if err := errors.Join(errBefore, err, errAfter); err != nil {
			return err
		}
		elapsed, cpu = append(elapsed, took), append(cpu, after.cpu-before.cpu)
	}
	growth := func(d []time.Duration) float64 {
		return d[large].Seconds() / stats.Median(append([]time.Duration{d[0]}, d[large+1:]...)).Seconds()
	}
	printFigure("state_drain_1m_vs_100k", growth(elapsed))
	printFigure("state_drain_1m_vs_100k_cpu", growth(cpu))
	printFigure("state_drain_1m_s", elapsed[large].Seconds())
	return nil
}

// backlog is a queue whose consumer has not started. Its function accepts every batch at once.
type backlog struct {
	*service
	runner *queue.Runner
}

func newBacklog(ctx context.Context, dir string, messages int) (*backlog, error) {
	const self = "fra-1"
	s, err := startService(ctx, dir, self, perigee.Manifest{Name: function, On: []perigee.Trigger{{Queue: queueName, Batch: deliveryBatch}}})
	if err != nil {
		return nil, err
	}
	runner := queue.New(queue.Config{
		Self:    self,
		View:    s.view.Load,
		Watch:   neverChanges,
		Resting: func() bool { return false },
		State:   s.Service,
		Logger:  warningLogger(),
		Serve: func(w http.ResponseWriter, r *http.Request, _, _ string) {
			_, _ = io.Copy(io.Discard, r.Body) // it is in memory
			w.WriteHeader(http.StatusNoContent)
		},
	})
	for ; messages > 0; messages -= sendBatch {
		list := make([]queue.Message, min(messages, sendBatch))
		for i := range list {
			list[i].Body = make([]byte, valueSize)
		}
		if err := runner.Send(ctx, function, queueName, list...); err != nil {
			s.stop()
			return nil, err
		}
	}
	return &backlog{s, runner}, nil
}

// drain returns the time until all messages are delivered and deleted.
func (l *backlog) drain(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	defer runInBackground(ctx, l.runner.Run)()
	for {
		counts, err := l.CountMessages(ctx, function)
		if err != nil || len(counts) == 0 {
			return time.Since(began), err
		}
		time.Sleep(20 * time.Millisecond)
	}
}
