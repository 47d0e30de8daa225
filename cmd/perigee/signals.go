package main

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
)

// shutdownSignals returns the signals that trigger a graceful shutdown. They include SIGHUP unless the parent process
// ignores it, as nohup does. A node overrides SIGHUP in handleNodeSignals.
func shutdownSignals() []os.Signal {
	s := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		s = append(s, syscall.SIGHUP)
	}
	return s
}

// handleNodeSignals keeps a node running on SIGHUP and logs the signal that stops it, until stop is called. Operators often
// send SIGHUP to reload a configuration, so the log message explains how to do that.
func handleNodeSignals(ctx context.Context, log *slog.Logger) (stop func()) {
	hangUp := make(chan os.Signal, 1)
	signal.Reset(syscall.SIGHUP) // undo the handler that main installed
	signal.Notify(hangUp, syscall.SIGHUP)
	done := make(chan struct{})
	go func() {
		for ending := ctx.Done(); ; {
			select {
			case <-hangUp:
				log.Info("ignoring SIGHUP: use `perigee node upgrade` or SIGUSR2 to reload the settings, or SIGTERM " +
					"to stop the node")
			case <-ending:
				log.Info("shutting down", "cause", context.Cause(ctx))
				ending = nil
			case <-done:
				return
			}
		}
	}()
	return func() {
		signal.Stop(hangUp)
		close(done)
	}
}
