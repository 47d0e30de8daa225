package command

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// maxInputBytes keeps a Call below MaxCallBytes, although it encodes the data in base64 twice.
const maxInputBytes = 256 << 10

// Input is a part of a command's standard input.
type Input struct {
	Part int64  `json:"part"` // counts from 0
	Data []byte `json:"data,omitempty"`
	Last bool   `json:"last,omitempty"`
}

// SendInput sends all of r to a command, unless that ends first. It repeats calls that fail without a Refusal.
func SendInput(ctx context.Context, r io.Reader, call func(context.Context, Input) (Status, error)) error {
	buf := make([]byte, maxInputBytes)
	for in := (Input{}); !in.Last; in.Part++ {
		n, err := r.Read(buf)
		if err != nil && err != io.EOF {
			return fmt.Errorf("read standard input: %w", err)
		}
		in.Data, in.Last = buf[:n], err == io.EOF
		if ended, err := sendPart(ctx, in, call); ended || err != nil {
			return err
		}
	}
	return nil
}

func sendPart(ctx context.Context, in Input, call func(context.Context, Input) (Status, error)) (ended bool, _ error) {
	for {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		s, err := call(attempt, in)
		cancel()
		if errors.As(err, new(Refusal)) {
			return s.Done, err
		}
		if err == nil && (s.Done || s.InputParts > in.Part) {
			return s.Done, nil
		}

		if !backoff.Sleep(ctx, retryDelay) {
			return false, context.Cause(ctx)
		}
	}
}
