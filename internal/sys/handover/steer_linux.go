package handover

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"syscall"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// OpenSharedPort opens a second socket on first's port for the successor. Packets are divided according to the Steering.
//
// Ports are normally bound exclusively, so that a second node fails to start on them. Between OpenSharedPort and StopSharingPort, any
// process of the same user could bind the port.
func OpenSharedPort(first net.PacketConn, to Steering) (net.PacketConn, error) {
	raw, err := rawConnOf(first)
	if err != nil {
		return nil, err
	}
	if err := setReusePort(raw, 1); err != nil {
		return nil, fmt.Errorf("enable SO_REUSEPORT to share the port with the new process: %w", err)
	}
	// Steer before binding. Otherwise the kernel would use the previous upgrade's filter or pick a socket arbitrarily.
	_ = Steer(first, to) // fails where the port was never shared
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error { return setReusePort(c, 1) }}
	second, err := lc.ListenPacket(context.Background(), "udp", first.LocalAddr().String())
	if err == nil {
		if err = errors.Join(Steer(first, to), discardQueuedPackets(second)); err != nil {
			second.Close()
		}
	}
	if err != nil {
		_ = setReusePort(raw, 0) // restore exclusive use
		return nil, fmt.Errorf("open the port %s a second time: %w", first.LocalAddr(), err)
	}
	return second, nil
}

// discardQueuedPackets discards packets that reached the second socket before steering was set up. The new process
// would otherwise reset their connections as unknown.
func discardQueuedPackets(second net.PacketConn) error {
	raw, err := rawConnOf(second)
	if err != nil {
		return err
	}
	return raw.Read(func(fd uintptr) bool {
		for {
			if _, err := osnet.ReadFD(fd, make([]byte, 1)); err != nil {
				return true // the socket is empty
			}
		}
	})
}

// StopSharingPort makes the port exclusive again. Call it only after the other socket is closed, because the kernel steers
// packets only while SO_REUSEPORT is set.
func StopSharingPort(c net.PacketConn) error {
	raw, err := rawConnOf(c)
	if err != nil {
		return err
	}
	return setReusePort(raw, 0)
}

// Steer installs the filter that divides packets between a port's two sockets. It may be called on either socket.
func Steer(socket net.PacketConn, to Steering) error {
	raw, err := rawConnOf(socket)
	if err != nil {
		return err
	}
	prog, err := to.bpfProgram()
	if err != nil {
		return err
	}
	filter := make([]unix.SockFilter, len(prog))
	for i, op := range prog {
		filter[i] = unix.SockFilter{Code: op.Op, Jt: op.Jt, Jf: op.Jf, K: op.K}
	}
	var serr error
	err = raw.Control(func(fd uintptr) {
		serr = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_REUSEPORT_CBPF, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
	})
	if err = errors.Join(err, serr); err != nil {
		return fmt.Errorf("attach the filter that divides the packets for %s between the old and new process: %w", socket.LocalAddr(), err)
	}
	return nil
}

// bpfProgram assembles a BPF program that returns a socket index, 0 for the first. Packets that are too short yield 0.
func (s Steering) bpfProgram() ([]bpf.RawInstruction, error) {
	mark := binary.BigEndian.Uint32(s.Prefix[:])
	marked, other, plain := uint32(1), uint32(0), uint32(1)
	if s.MatchingToFirstSocket {
		marked, other = 0, 1
	}
	if s.NonQUICToFirstSocket {
		plain = 0
	}
	return bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: 0, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpGreaterOrEqual, Val: 0x40, SkipTrue: 1}, // 0x40 and above is a QUIC packet
		bpf.RetConstant{Val: plain},
		bpf.JumpIf{Cond: bpf.JumpGreaterOrEqual, Val: 0x80, SkipTrue: 2}, // long header: flags, version, length, id
		bpf.LoadAbsolute{Off: 1, Size: 4},
		bpf.Jump{Skip: 1},
		bpf.LoadAbsolute{Off: 6, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: mark, SkipFalse: 1},
		bpf.RetConstant{Val: marked},
		bpf.RetConstant{Val: other},
	})
}

func setReusePort(c syscall.RawConn, on int) error {
	var serr error
	err := c.Control(func(fd uintptr) { serr = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, on) })
	return errors.Join(err, serr)
}

func rawConnOf(c net.PacketConn) (syscall.RawConn, error) {
	f, ok := c.(syscallConner)
	if !ok {
		return nil, fmt.Errorf("a socket of type %T has no file descriptor", c)
	}
	return f.SyscallConn()
}
