package runtime

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// setProcessGroup puts the child in its own process group, so that lowerOwnPriority can lower the priority of all its
// threads.
func setProcessGroup(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }

// limitOwnResources permanently lowers this process's resource limits. It does not set RLIMIT_AS, because
// Go reserves far more address space than it uses.
func limitOwnResources(data uint64, cpu time.Duration) error {
	spent := make(chan os.Signal, 1)
	signal.Notify(spent, unix.SIGXCPU) // Go ignores SIGXCPU by default
	go func() {
		<-spent
		fmt.Fprintln(os.Stderr, cpuLimitMessage)
		os.Exit(1)
	}()
	seconds := uint64((cpu + time.Second - 1) / time.Second)
	for _, l := range []struct {
		what int
		lim  unix.Rlimit
	}{
		{unix.RLIMIT_DATA, unix.Rlimit{Cur: data, Max: data}},
		{unix.RLIMIT_CPU, unix.Rlimit{Cur: seconds, Max: seconds + 2}}, // SIGXCPU, then SIGKILL
		{unix.RLIMIT_CORE, unix.Rlimit{}},
	} {
		if err := unix.Setrlimit(l.what, &l.lim); err != nil {
			return fmt.Errorf("setrlimit %d: %w", l.what, err)
		}
	}
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0) // If memory runs out, the kernel should spare the node.
	return nil
}

// lowerOwnPriority lets the node's requests go ahead of this process.
func lowerOwnPriority() {
	// Linux priorities are per thread, but PRIO_PGRP applies to every thread in the group.
	if unix.Getpgrp() == unix.Getpid() {
		_ = unix.Setpriority(unix.PRIO_PGRP, 0, 10)
	}
}

// watchMemory calls onExceeded once if the process's resident memory exceeds the limit, in bytes. The returned function
// stops the watcher and waits for it to exit.
func watchMemory(pid int, limit int64, onExceeded func()) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-quit:
				return
			case <-tick.C:
			}
			b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/statm")
			if err != nil {
				return // the process has exited
			}
			var size, resident, files int64 // in pages; the kernel can reclaim those of files
			if _, err := fmt.Sscan(string(b), &size, &resident, &files); err == nil && (resident-files)*int64(os.Getpagesize()) > limit {
				onExceeded()
				return
			}
		}
	}()
	return func() {
		close(quit)
		<-done
	}
}
