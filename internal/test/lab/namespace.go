//go:build linux

package lab

import (
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// namespace is an anonymous network namespace, kept alive by a dedicated thread and its child processes.
type namespace struct {
	fd         int         // descriptor for entering the namespace
	funcsToRun chan func() // closed by close
	done       chan struct{}
	ownMounts  bool
}

var errClosed = errors.New("the lab is closed")

// newNamespace starts a thread in a new network namespace. If ownMounts is true, it also gets a private mount
// namespace.
func newNamespace(ownMounts bool) (*namespace, error) {
	ns := &namespace{funcsToRun: make(chan func()), done: make(chan struct{}), ownMounts: ownMounts}
	made := make(chan error)
	go func() {
		defer close(ns.done)
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		flags := unix.CLONE_NEWNET
		if ownMounts {
			flags |= unix.CLONE_NEWNS
		}
		err := unix.Unshare(flags)
		if err == nil && ownMounts {
			err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
		}
		if err == nil {
			ns.fd, err = unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		}
		made <- err
		if err != nil {
			return
		}
		defer unix.Close(ns.fd)
		for f := range ns.funcsToRun {
			f()
		}
	}()
	if err := <-made; err != nil {
		return nil, fmt.Errorf("create a network namespace: %w", err)
	}
	return ns, nil
}

// do calls f on the namespace's thread and returns its error. f must not call do, which would deadlock.
func (ns *namespace) do(f func() error) error {
	answer := make(chan error, 1)
	select {
	case ns.funcsToRun <- func() { answer <- f() }:
		return <-answer
	case <-ns.done:
		return errClosed
	}
}

// doOnNewThread calls f on a new thread in the namespace. Use it for blocking operations.
func (ns *namespace) doOnNewThread(f func() error) error {
	answer := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		err := unix.Setns(ns.fd, unix.CLONE_NEWNET)
		if err != nil {
			err = fmt.Errorf("enter a network namespace: %w", err)
		} else {
			err = f()
		}
		answer <- err
	}()
	return <-answer
}

// runIPCommands runs commands of the ip tool in the namespace.
func (ns *namespace) runIPCommands(commands ...string) error {
	return ns.do(func() error {
		c := exec.Command("ip", "-batch", "-")
		c.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
		if out, err := c.CombinedOutput(); err != nil {
			return fmt.Errorf("ip -batch: %w: %s", err, strings.TrimSpace(string(out)))
		}
		return nil
	})
}

// close stops the thread, which kills the processes that it started.
func (ns *namespace) close() {
	close(ns.funcsToRun)
	<-ns.done
}
