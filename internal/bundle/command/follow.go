package command

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	callTimeout = PollTime + 10*time.Second
	retryDelay  = 500 * time.Millisecond
	// patience is how long Follow repeats a call that gets no reply. It is shorter than StartWindow.
	patience = 2 * time.Minute
)

// ErrOutOfReach means that a command's node does not reply. The command may still be running.
var ErrOutOfReach = errors.New("lost contact with the command")

// Follow calls a node until the command has ended, and passes each reply to receive. It repeats calls that fail
// without a Refusal. The Info is the last one received, also if there is an error.
func Follow(ctx context.Context, at Cursor, call func(context.Context, Cursor) (Status, error), receive func(Status)) (last Info, err error) {
	for heard := time.Now(); ; {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		s, err := call(attempt, at)
		cancel()
		switch {
		case err == nil:
			receive(s)
			last, heard, at.Start, at.From = s.Info, time.Now(), false, s.Next
			if s.Done {
				return last, nil
			}
			continue
		case ctx.Err() != nil:
			return last, context.Cause(ctx)
		case errors.As(err, new(Refusal)):
			return last, err
		case time.Since(heard) > patience:
			return last, fmt.Errorf("%w: %v", ErrOutOfReach, err)
		}
		select {
		case <-ctx.Done():
			return last, context.Cause(ctx)
		case <-time.After(retryDelay):
		}
	}
}
