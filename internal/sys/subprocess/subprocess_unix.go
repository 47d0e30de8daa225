//go:build unix

package subprocess

import (
	"context"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// Shell returns the command that runs a command line in dir.
func Shell(ctx context.Context, dir, line string) *exec.Cmd {
	c := exec.CommandContext(ctx, "sh", "-c", line)
	c.Dir = dir
	return c
}

// RunAsGroup runs a command of ctx, and also stops its children if ctx is canceled. The command cannot prompt on the terminal.
func RunAsGroup(ctx context.Context, c *exec.Cmd) error {
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGINT) }

	err := c.Run()
	if ctx.Err() != nil && c.Process != nil {
		_ = syscall.Kill(-c.Process.Pid, syscall.SIGKILL) // fails if all have exited
	}
	return err
}

// RunInTerminal runs a command that may use the terminal. If its context is canceled, it may clean up before it ends.
func RunInTerminal(c *exec.Cmd) error {
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGTERM) }
	return c.Run()
}

// SignalNamed returns the signal with a name such as SIGTERM, or 0.
func SignalNamed(name string) syscall.Signal { return unix.SignalNum(name) }
