//go:build unix

package osnet

import "syscall"

// FlagTruncated is set on a received message from which descriptors were dropped.
const FlagTruncated = syscall.MSG_CTRUNC

// ReadFD makes one read call. It does not wait if the descriptor belongs to package net or os.
func ReadFD(fd uintptr, b []byte) (int, error) { return syscall.Read(int(fd), b) }

// CloseFD closes a descriptor.
func CloseFD(fd int) error { return syscall.Close(fd) }

// CloseOnExec keeps child processes from inheriting a descriptor.
func CloseOnExec(fd int) { syscall.CloseOnExec(fd) }

// SetNonblock makes calls on a descriptor fail instead of waiting.
func SetNonblock(fd int) error { return syscall.SetNonblock(fd, true) }

// SocketPair returns two connected stream sockets.
func SocketPair() ([2]int, error) { return syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0) }

// Rights returns the control message that sends descriptors over a Unix socket.
func Rights(fds ...int) []byte { return syscall.UnixRights(fds...) }

// RightsBuffer returns room for a control message with up to n descriptors.
func RightsBuffer(n int) []byte { return make([]byte, syscall.CmsgSpace(4*n)) }

// ParseRights returns the descriptors in control messages.
func ParseRights(control []byte) (fds []int, err error) {
	messages, err := syscall.ParseSocketControlMessage(control)
	for _, m := range messages {
		more, _ := syscall.ParseUnixRights(&m) // other kinds of message have none
		fds = append(fds, more...)
	}
	return fds, err
}
