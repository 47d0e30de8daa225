package serve

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// ProcessTree returns a process and its descendants. On systems without /proc, the figures of this file are 0.
func ProcessTree(pid int) []int {
	tree := []int{pid}
	statFiles, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, name := range statFiles {
		stat, _ := os.ReadFile(name)
		afterCommand := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:])) // the state, then the parent
		if len(afterCommand) > 1 && afterCommand[1] == strconv.Itoa(pid) {
			child, _ := strconv.Atoi(filepath.Base(filepath.Dir(name)))
			tree = append(tree, ProcessTree(child)...)
		}
	}
	return tree
}

// MemoryMiB returns the proportional set size of processes. Unlike the resident size, it counts pages that instances or
// workers share only once.
func MemoryMiB(pids []int) (total float64) {
	for _, pid := range pids {
		rollup, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		for line := range strings.Lines(string(rollup)) {
			if f := strings.Fields(line); len(f) > 1 && f[0] == "Pss:" {
				kib, _ := strconv.ParseFloat(f[1], 64)
				total += kib / 1024
			}
		}
	}
	return total
}

// ThreadTimes returns the CPU time of each thread of the processes.
func ThreadTimes(pids []int) map[string]time.Duration {
	times := map[string]time.Duration{}
	for _, pid := range pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
		for _, name := range threads {
			stat, _ := os.ReadFile(name)
			running, _, _ := strings.Cut(string(stat), " ")
			if nanoseconds, err := strconv.ParseInt(running, 10, 64); err == nil {
				times[name] = time.Duration(nanoseconds)
			}
		}
	}
	return times
}

// CPUSince returns the CPU time that the processes have used since a call of ThreadTimes.
func CPUSince(before map[string]time.Duration, pids []int) (used time.Duration) {
	for thread, after := range ThreadTimes(pids) {
		used += after - before[thread]
	}
	return used
}
