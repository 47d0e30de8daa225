package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// memoryMiB returns the proportional set size of a process and its descendants, or 0 on systems without /proc. Unlike
// the resident size, it counts pages that instances or workers share only once.
func memoryMiB(pid int) (total float64) {
	rollup, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
	for line := range strings.Lines(string(rollup)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "Pss:" {
			kib, _ := strconv.ParseFloat(f[1], 64)
			total = kib / 1024
		}
	}
	statFiles, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, name := range statFiles {
		stat, _ := os.ReadFile(name)
		afterCommand := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:])) // the state, then the parent
		if len(afterCommand) > 1 && afterCommand[1] == strconv.Itoa(pid) {
			child, _ := strconv.Atoi(filepath.Base(filepath.Dir(name)))
			total += memoryMiB(child)
		}
	}
	return total
}
