//go:build !linux

package process

import "syscall"

// childAttributes leaves a child in its parent's process group, so that it ends with the terminal at the latest.
func childAttributes() *syscall.SysProcAttr { return nil }
