//go:build !linux

package runtime

import (
	"os/exec"
	"time"
)

// Outside Linux, the child only has a wall-clock limit. These systems run `perigee dev`, not production clusters.

func setProcessGroup(*exec.Cmd) {}

func lowerOwnPriority() {}

func limitOwnResources(uint64, time.Duration) error { return nil }

func watchMemory(int, int64, func()) (stop func()) { return func() {} }
