package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a pseudo-terminal.
func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Skipf("needs a pseudo-terminal: %v", err)
	}
	keyboard = os.NewFile(uintptr(fd), "/dev/ptmx")
	t.Cleanup(func() { keyboard.Close() })
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { terminal.Close() })
	return keyboard, terminal
}

func TestRemovalOnTerminalWaitsForConfirmation(t *testing.T) {
	t.Setenv(homeEnvVar, t.TempDir())
	c := newCommandCluster(t, 1, t.TempDir())
	m := &releaseModel{c: c, counts: &modelCounts{byName: map[string]int{}}, name: "shop", rng: rand.New(rand.NewPCG(1, 1))}
	if err := m.setSecret(); err != nil {
		t.Fatal(err, m.log)
	}
	if _, dir := m.newRevision(goodRevision, true); m.run("deploy", dir).code != 0 {
		t.Fatal(m.log)
	}
	const interrupt, endOfInput = "\x03", "\x04"
	for _, tt := range []struct {
		line, answer        string // no answer means that there must be no question
		term                string
		code                int
		hasSecret, isListed bool
	}{
		{"secret rm shop KEY", "\n", "xterm", 1, true, true},
		{"secret rm shop KEY", endOfInput, "xterm", 1, true, true},
		{"rm shop", "n\n", "xterm", 1, true, true},
		{"rm shop", "n\n", "dumb", 1, true, true},
		{"rm shop", interrupt, "xterm", 1, true, true},
		{"secret rm shop KEY", "y\n", "xterm", 0, false, true},
		{"rm shop --yes", "", "xterm", 0, false, false},
	} {
		t.Setenv("TERM", tt.term)
		keyboard, terminal := openTerminal(t)
		ctx, cancel := context.WithTimeout(t.Context(), modelPatience)
		exit := make(chan int, 1)
		go func() {
			exit <- run(ctx, append(strings.Fields(tt.line), "--config", c.configs[0]), terminal, io.Discard, terminal)
		}()
		if err := keyboard.SetReadDeadline(time.Now().Add(modelPatience)); err != nil {
			t.Fatal(err)
		}
		for screen, buf := "", make([]byte, 256); tt.answer != "" && !strings.HasSuffix(screen, "Continue? [y/N] "); {
			n, err := keyboard.Read(buf)
			if screen += string(buf[:n]); err != nil {
				t.Fatalf("%s with TERM=%s asked no question: %q: %v", tt.line, tt.term, screen, err)
			}
		}
		if tt.answer == interrupt {
			cancel() // as main does for SIGINT
		} else if _, err := keyboard.WriteString(tt.answer); err != nil {
			t.Fatal(err)
		}
		if code := <-exit; code != tt.code {
			t.Errorf("%s, answered with %q: exit %d, want %d", tt.line, tt.answer, code, tt.code)
		}
		cancel()
		if err := c.eventually(func() error {
			d := c.Members()[0].View().Desired
			if secret, listed := d.Secrets["shop"]["KEY"] != nil, d.Functions["shop"] != nil; secret != tt.hasSecret || listed != tt.isListed {
				return fmt.Errorf("%s, answered with %q: has the secret: %v, is listed: %v", tt.line, tt.answer, secret, listed)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
}
