package commands

import (
	"context"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// input is the standard input of a command. It ends only when the client says so, or a program would take the first half of an
// interrupted upload for all of it.
type input struct {
	parts chan command.Input // holds one part, so a slow program slows its client
	count chan int64         // holds the number of accepted parts; a writer takes it out as a lock
	ended chan struct{}      // closed when the command has ended

	current command.Input // only Read uses it
}

func newInput() *input {
	in := &input{parts: make(chan command.Input, 1), count: make(chan int64, 1), ended: make(chan struct{})}
	in.count <- 0
	return in
}

// Stdin returns the standard input of a started job, or nil if it has none.
func (j *Job) Stdin() io.Reader {
	if j.input == nil {
		return nil
	}
	return j.input
}

func (in *input) Read(p []byte) (int, error) {
	for len(in.current.Data) == 0 {
		if in.current.Last {
			return 0, io.EOF
		}
		select {
		case in.current = <-in.parts:
		case <-in.ended:
			return 0, io.ErrClosedPipe
		}
	}
	n := copy(p, in.current.Data)
	in.current.Data = in.current.Data[n:]
	return n, nil
}

// write accepts the next part unless ctx ends first, and ignores any other. It returns the number of accepted parts.
func (in *input) write(ctx context.Context, part command.Input) (count int64) {
	count = <-in.count
	if part.Part == count {
		select {
		case in.parts <- part:
			count++
		case <-in.ended:
		case <-ctx.Done():
		}
	}
	in.count <- count
	return count
}

// Feed answers a call with input from a key, which must be the one that started the command. It waits up to
// command.PollTime for the program to read.
func (r *Runner) Feed(ctx context.Context, function, id string, key perigee.KeyID, part command.Input) (command.Status, error) {
	j, info := r.find(function, func(i command.Info) bool { return i.ID == id })
	if j == nil || j.input == nil || info.Key != key {
		return command.Status{}, fmt.Errorf("the node has no command %s that takes input from key %s", id, key)
	}
	ctx, cancel := context.WithTimeout(ctx, command.PollTime)
	defer cancel()
	return command.Status{Info: info.Public(), InputParts: j.input.write(ctx, part), Done: !info.Ended.IsZero()}, nil
}
