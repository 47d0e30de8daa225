package sql

import "syscall"

// isResident reports whether the instance serves concurrent requests. Only such an instance has the descriptor for host
// calls (mailbox_wasip1.go in package guest), on which an empty write has no effect.
func isResident() bool {
	const callFD = 0xfffe
	_, err := syscall.Write(callFD, nil)
	return err == nil
}
