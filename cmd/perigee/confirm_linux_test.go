package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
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
	t.Setenv(yesEnvVar, "")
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

func TestDeclinedCommandsNameClusterAndLossAndChangeNothing(t *testing.T) {
	t.Setenv(homeEnvVar, t.TempDir())
	t.Setenv(yesEnvVar, "")
	c := newCommandCluster(t, 1, t.TempDir())
	command := func(line string, in io.Reader, stderr io.Writer) (int, string) {
		var out strings.Builder
		ctx, cancel := context.WithTimeout(t.Context(), modelPatience)
		defer cancel()
		return run(ctx, append(strings.Fields(line), "--config", c.configs[0]), in, &out, stderr), out.String()
	}
	script := func(line, input string) string {
		t.Helper()
		code, out := command(line, strings.NewReader(input), t.Output())
		if code != 0 {
			t.Fatalf("%s: exit %d", line, code)
		}
		return out
	}
	decline := func(line string) (code int, screen string) {
		keyboard, terminal := openTerminal(t)
		if _, err := keyboard.WriteString("n\n"); err != nil {
			t.Fatal(err)
		}
		code, _ = command(line, terminal, terminal)
		terminal.Close()
		text, _ := io.ReadAll(keyboard) // it ends with EIO
		return code, string(text)
	}
	dir := t.TempDir()
	write(t, filepath.Join(dir, "perigee.toml"), "name = 'shop'\nwasm = 'f.wasm'\n[state.carts]\n[blob.photos]\n[sql.main]\n[[on]]\nqueue = 'jobs'\npath = '/jobs'\n")
	write(t, filepath.Join(dir, "f.wasm"), string(environmentGuest(99)))
	script("deploy "+dir, "")
	script("state put shop carts anna", "tea")
	script("blob put shop photos a.jpg", "cup")
	script("secret set shop UNUSED", "value")

	cluster := fmt.Sprintf("cluster %s (configured in %s)", c.Operator().Cluster, c.configs[0])
	for line, loss := range map[string]string{
		"blob move shop photos --to s3:media --abort-uploads": "unfinished uploads",
		"blob rm shop photos a.jpg":                           "a.jpg from blob store photos",
		"node rm fra-1":                                       "loses any code and secrets",
		"node rm fra-1 --lose-state":                          "the state of shop depends on it",
		"preview rm shop cart":                                "data and secrets",
		"queue purge shop jobs":                               "from queue jobs of shop",
		"queue purge shop jobs --dead":                        "dead letters from queue jobs",
		"rm shop":                                             "code, secrets and logs",
		"secret rm shop UNUSED":                               "secret UNUSED",
		"sql erase-history shop main":                         "any earlier time",
		"sql rm shop main":                                    "cannot be undone",
		"state discard shop fra-1/a":                          "copy fra-1/a",
		"state reinstate shop fra-1/a":                        "replaces all data of shop",
		"state reset shop":                                    "all stored data of shop",
		"state rm shop carts anna":                            `"anna" from bucket carts`,
	} {
		code, screen := decline(line)
		if code != 1 || !strings.Contains(screen, loss) || !strings.Contains(screen, cluster) || !strings.Contains(screen, "canceled: nothing was changed") {
			t.Errorf("%s: exit %d with %q, want a question about %q in %s", line, code, screen, loss, cluster)
		}
	}
	if got := script("state get shop carts anna", "") + script("blob get shop photos a.jpg", ""); got != "teacup" {
		t.Errorf("the data is now %q", got)
	}
	if code, screen := decline("backup nightly"); code != 1 || os.Remove("nightly") == nil {
		t.Errorf("a declined backup: exit %d with %q", code, screen)
	}

	// Deploys recognize the files that the commands really write.
	script("backup create "+dir+"/ls", "")
	script("state import shop carts --undo-file "+dir+"/undo", `{"key": "anna", "value": "coffee"}`)
	write(t, dir+"/photos", script("state export shop photos", ""))
	for _, name := range []string{"ls", "undo", "photos"} {
		if !selection.IsBackupFile(filepath.Join(dir, name)) {
			t.Errorf("a deploy would pack %s", name)
		}
	}

	script("queue purge shop jobs", "n\n") // a script is not asked
	for value, want := range map[string]int{"1": 0, "0": 1, "maybe": 1} {
		t.Setenv(yesEnvVar, value)
		if code, screen := decline("queue purge shop jobs"); code != want {
			t.Errorf("%s=%s: exit %d with %q", yesEnvVar, value, code, screen)
		}
	}
}
