// Package panics keeps a bug in the work for one request from ending the process.
package panics

import (
	"errors"
	"log/slog"
	"runtime/debug"
)

// ErrInternal replaces the value of a panic, which may contain the data of other requests.
var ErrInternal = errors.New("internal error in a host service, so a write may or may not have been applied: report the panic in the node's log")

// Recover logs a panic with its stack, and sets *err to ErrInternal. It must be deferred directly.
func Recover(err *error) {
	if cause := recover(); cause != nil {
		slog.Error("panic in a host service", "err", cause, "stack", string(debug.Stack()))
		*err = ErrInternal
	}
}

// Catch returns the error of f, or ErrInternal if f panics.
func Catch(f func() error) (err error) {
	defer Recover(&err)
	return f()
}
