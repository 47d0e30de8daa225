package subprocess

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// cleanupTime is how long a program may react to Ctrl-C, which the console sends to all of its processes.
const cleanupTime = 2 * time.Second

// Many builds begin with these forms of sh, which cmd.exe lacks.
var (
	assignmentPattern = regexp.MustCompile(`^(\w+=[\w./:,-]*) +`)
	chdirPattern      = regexp.MustCompile(`^cd '([^']*)' (?:&&|\|\| exit;) +`)
)

// Shell returns the command that runs a command line in dir. Like npm, it uses cmd.exe.
func Shell(ctx context.Context, dir, line string) *exec.Cmd {
	if strings.HasPrefix(line, "sh -c ") || strings.HasPrefix(line, "export ") {
		c := exec.CommandContext(ctx, "sh", "-c", line)
		c.Dir = dir
		if c.Err != nil {
			c.Err = fmt.Errorf("%w: run Perigee in Git Bash, or set build in perigee.toml to a command for cmd.exe", c.Err)
		}
		return c
	}

	c := exec.CommandContext(ctx, "cmd.exe")
	c.Dir = dir
	if m := chdirPattern.FindStringSubmatch(line); m != nil && !filepath.IsAbs(m[1]) {
		c.Dir = filepath.Join(dir, m[1])
		line = line[len(m[0]):]
	}

	c.Env = c.Environ()
	for m := assignmentPattern.FindStringSubmatch(line); m != nil; m = assignmentPattern.FindStringSubmatch(line) {
		c.Env = append(c.Env, m[1])
		line = line[len(m[0]):]
	}

	// cmd.exe does not understand the escapes that package exec would add.
	c.SysProcAttr = &syscall.SysProcAttr{CmdLine: `cmd.exe /d /s /c "` + line + `"`}
	return c
}

// RunAsGroup runs a command of ctx, and also stops its children if ctx is canceled.
func RunAsGroup(_ context.Context, c *exec.Cmd) error { return runInJob(c, 0) }

// RunInTerminal runs a command that may use the terminal. If its context is canceled, it may clean up before it ends.
func RunInTerminal(c *exec.Cmd) error { return runInJob(c, cleanupTime) }

// runInJob puts a command into a job object, which its children join. A program such as npm.cmd is only a wrapper.
func runInJob(c *exec.Cmd, grace time.Duration) error {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return fmt.Errorf("create a job object: %w", err)
	}
	defer windows.CloseHandle(job)

	c.Cancel = func() error {
		_ = c.Process.WithHandle(func(process uintptr) { // fails if the process has exited
			_, _ = windows.WaitForSingleObject(windows.Handle(process), uint32(grace.Milliseconds()))
		})
		_ = c.Process.Kill() // in case it could not join the job
		return windows.TerminateJobObject(job, 1)
	}
	if err := c.Start(); err != nil {
		return err
	}

	_ = c.Process.WithHandle(func(process uintptr) { _ = windows.AssignProcessToJobObject(job, windows.Handle(process)) })
	return c.Wait()
}

// SignalNamed returns 0, because Windows has no signals to send.
func SignalNamed(string) syscall.Signal { return 0 }
