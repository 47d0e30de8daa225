package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// cpuTime returns the CPU time that a process has used.
func cpuTime(pid int) (time.Duration, error) {
	const userTime, systemTime, tick = 11, 12, 10 * time.Millisecond // positions after the command's name
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	var user, system time.Duration
	_, err = fmt.Sscan(fields[userTime]+" "+fields[systemTime], &user, &system)
	return (user + system) * tick, err
}

// memoryMiB returns a node's proportional set size, and its total memory. The total adds what the set size omits: the
// pages of memory images that no instance has touched, and the page tables.
func memoryMiB(pid int) (pss, total float64, err error) {
	kib := map[string]float64{}
	for _, name := range []string{"smaps_rollup", "status"} {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, name))
		if err != nil {
			return 0, 0, err
		}
		for line := range strings.Lines(string(text)) {
			if f := strings.Fields(line); len(f) == 3 {
				kib[f[0]], _ = strconv.ParseFloat(f[1], 64)
			}
		}
	}
	total = kib["Pss:"] - kib["Pss_Shmem:"] + kib["VmPTE:"]
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, name := range files {
		var file syscall.Stat_t
		if target, _ := os.Readlink(name); strings.HasPrefix(target, "/memfd:") && syscall.Stat(name, &file) == nil {
			total += float64(file.Blocks) / 2
		}
	}
	return kib["Pss:"] / 1024, total / 1024, err
}
