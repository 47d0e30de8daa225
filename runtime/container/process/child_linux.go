package process

import "syscall"

// childAttributes ends a child with its parent, and keeps Ctrl-C from stopping it before the node has drained.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
