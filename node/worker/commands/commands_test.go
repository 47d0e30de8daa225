package commands

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// start returns a running Runner whose commands write output, and a counter of the commands that it has executed.
func start(t *testing.T, output []byte) (r *Runner, executed *int) {
	executed = new(int)
	r = New(Config{Record: func(command.Info) {}, Announce: func(command.Info) {}, Exec: func(_ context.Context, _ *Job, _ []string, stdout, _ io.Writer) (int, error) {
		*executed++
		_, err := stdout.Write(output)
		return 0, err
	}})
	go r.Run(t.Context())
	return r, executed
}

func newJob() Job {
	return Job{Info: command.Info{ID: "a", Function: "shop"}, Commands: [][]string{{"migrate"}}, Timeout: time.Hour, Signed: time.Now(), StartWindow: command.StartWindow}
}

// follow reads all output, with a pause before each call.
func follow(t *testing.T, r *Runner, pause time.Duration, mayRead bool) (output []byte, lost int64) {
	info, err := command.Follow(t.Context(), command.Cursor{}, func(ctx context.Context, at command.Cursor) (command.Status, error) {
		time.Sleep(pause)
		return r.Poll(ctx, "shop", "a", at, func([]string) bool { return mayRead })
	}, func(s command.Status) {
		lost += s.Lost
		for _, c := range s.Output {
			output = append(output, c.Data...)
		}
	})
	if err != nil || !info.Succeeded() {
		t.Fatalf("got %+v, %v", info, err)
	}
	return output, lost
}

func TestRepeatedRequestNeverRunsTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, executed := start(t, nil)
		job := newJob()
		for range 3 {
			if err := r.Start(job); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		restarted, executedAgain := start(t, nil)
		if err := restarted.Start(job); err == nil || !strings.Contains(err.Error(), "may have run it before") {
			t.Errorf("after a restart: got %v", err)
		}
		time.Sleep(2 * retention)
		if err := r.Start(job); err == nil {
			t.Error("the request was accepted after its result was forgotten")
		}
		if synctest.Wait(); *executed+*executedAgain != 1 {
			t.Errorf("it ran %d times", *executed+*executedAgain)
		}
	})
}

func TestOutputWaitsForASlowClientButNotForAnAbsentOne(t *testing.T) {
	written := bytes.Repeat([]byte("0123456"), maxOutputBytes/2)
	for _, absent := range []time.Duration{0, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := start(t, written)
			if err := r.Start(newJob()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(absent)
			if output, lost := follow(t, r, 5*time.Second, true); (lost > 0) != (absent > 0) || !bytes.Equal(output, written[lost:]) {
				t.Errorf("absent for %v: got %d bytes and lost %d of %d", absent, len(output), lost, len(written))
			}
		})
	}
}

func TestOutputIsWithheldOutsideTheResidency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := start(t, []byte("personal data"))
		if err := r.Start(newJob()); err != nil {
			t.Fatal(err)
		}
		outside, _ := follow(t, r, 0, false)
		inside, _ := follow(t, r, 0, true)
		if len(outside) > 0 || string(inside) != "personal data" {
			t.Errorf("got %q outside and %q inside", outside, inside)
		}
	})
}
