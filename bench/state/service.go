//go:build linux

package main

import (
	"context"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
)

// service runs the groups and buckets in this process, as the only node of a cluster with one function.
type service struct {
	*kv.Service
	groups *group.Service
	view   atomic.Pointer[perigee.View]
	stop   func()
}

// startService opens the state in dir, or creates it.
func startService(ctx context.Context, dir string, self perigee.NodeID, m perigee.Manifest) (*service, error) {
	s := openService(ctx, dir, self, m)
	if err := s.groups.Found(ctx, m.Name); err != nil {
		s.stop()
		return nil, err
	}
	return s, nil
}

// openService opens the state in dir, in a cluster that has the given Primary records.
func openService(ctx context.Context, dir string, self perigee.NodeID, m perigee.Manifest, primaries ...*perigee.Primary) *service {
	s := &service{}
	setHomes := func(primaries ...*perigee.Primary) {
		s.view.Store(&perigee.View{Observed: &perigee.Observed{}, Desired: &perigee.Desired{
			Functions: map[string]*perigee.Function{m.Name: {Name: m.Name, Live: &perigee.Revision{Manifest: m}}},
			Regions:   perigee.BuiltinRegions(),
			Primaries: map[string][]*perigee.Primary{m.Name: primaries},
		}})
	}
	setHomes(primaries...)
	s.groups = group.New(group.Config{
		Dir:    dir,
		Self:   perigee.NodeClaims{ID: self},
		View:   s.view.Load,
		Watch:  neverChanges,
		Full:   func() error { return nil },
		Logger: warningLogger(),
		Claim: func(_ context.Context, _ string, number uint64, _ perigee.NodeID) error {
			setHomes(&perigee.Primary{Node: self, Number: number})
			return nil
		},
	})
	s.Service = kv.New(s.groups, kv.Config{})
	stopRun := runInBackground(ctx, s.groups.Run)
	s.stop = func() { stopRun(); s.groups.Close(); s.Close() }
	return s
}

// neverChanges implements the Watch field of a Config.
func neverChanges(ctx context.Context) <-chan struct{} { return ctx.Done() }

func warningLogger() *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// runInBackground calls a Run method until stop is called.
func runInBackground(ctx context.Context, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { _ = run(ctx) }) // it only ends when it is canceled
	return func() { cancel(); running.Wait() }
}
