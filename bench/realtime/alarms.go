//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const alarmsDir = "bench/realtime/testdata/alarms"

// measureAlarms times alarms while the alarm handlers of many other objects are waiting.
func (b *bench) measureAlarms(ctx context.Context, dir string) error {
	app, err := filepath.Abs(alarmsDir)
	if err != nil {
		return err
	}
	return b.withCluster(ctx, dir, 1, func(c *survive.Cluster) error {
		if err := serve.Run(c.Command(ctx, "deploy", app, "--timeout", "10m")); err != nil {
			return err
		}
		url, host := c.Gateway(0, "alarms")
		s, waiting := server{addr: strings.TrimPrefix(url, "http://"), host: host}, b.scaled(1000)
		if err := s.startWaitingHandlers(ctx, waiting); err != nil {
			return err
		}
		late := make([]time.Duration, 20)
		for i := range late {
			if late[i], err = s.timeAlarm(ctx, fmt.Sprint("auction", i)); err != nil {
				return err
			}
		}
		still := 0
		for i := range waiting {
			n, err := s.call(ctx, fmt.Sprint("agent", i), "waiting")
			if err != nil {
				return err
			}
			still += n
		}
		printFigure("alarm_waiting_handlers", float64(still))
		printFigure("alarm_late_max_ms", slices.Max(late).Seconds()*1000)
		return nil
	})
}

func (s server) startWaitingHandlers(ctx context.Context, count int) error {
	starting, ctx := errgroup.WithContext(ctx)
	starting.SetLimit(4)
	for i := range count {
		starting.Go(func() error {
			name := fmt.Sprint("agent", i)
			if _, err := s.awaitCall(ctx, name, "wait"); err != nil {
				return err
			}
			_, err := s.awaitAlarm(ctx, name)
			return err
		})
	}
	return starting.Wait()
}

func (s server) timeAlarm(ctx context.Context, name string) (time.Duration, error) {
	if _, err := s.call(ctx, name, "ring"); err != nil {
		return 0, err
	}
	if err := sleep(ctx, 500*time.Millisecond); err != nil {
		return 0, err
	}
	return s.awaitAlarm(ctx, name)
}

// awaitAlarm returns by how much an object's alarm was late.
func (s server) awaitAlarm(ctx context.Context, name string) (late time.Duration, _ error) {
	err := await(ctx, func() error {
		ms, err := s.call(ctx, name, "lateness")
		if err == nil && ms < 0 {
			return errors.New("the alarm of " + name + " has not run")
		}
		late = time.Duration(ms) * time.Millisecond
		return err
	})
	return late, err
}
