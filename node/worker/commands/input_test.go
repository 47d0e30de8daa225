package commands

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// startCat starts a command of the key "anna" that copies its input to its output, after a minute.
func startCat(t *testing.T) *Runner {
	r := New(Config{Record: func(command.Info) {}, Announce: func(command.Info) {}, Exec: func(_ context.Context, j *Job, _ []string, stdout, _ io.Writer) (int, error) {
		time.Sleep(time.Minute)
		_, err := io.Copy(stdout, j.Stdin())
		return 0, err
	}})
	job := newJob()
	job.TakesInput, job.Info.Key = true, "anna"
	if err := r.Start(job); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestInputArrivesOnceAlthoughRepliesAreLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, want, calls := startCat(t), []byte("select 1;"), 0
		if _, err := r.Feed(t.Context(), "shop", "a", "bob", command.Input{Data: []byte("drop")}); err == nil {
			t.Error("another key may write to the command")
		}
		err := command.SendInput(t.Context(), iotest.OneByteReader(bytes.NewReader(want)), func(ctx context.Context, in command.Input) (command.Status, error) {
			in.Data = bytes.Clone(in.Data)
			s, err := r.Feed(ctx, "shop", "a", "anna", in)
			calls++
			if calls%2 == 1 {
				return command.Status{}, errors.New("lost")
			}
			return s, err
		})
		if got, _ := follow(t, r, 0, true); err != nil || !bytes.Equal(got, want) {
			t.Errorf("got %q, %v", got, err)
		}
	})
}
