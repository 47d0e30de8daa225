//go:build linux

package lab

import (
	"fmt"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

const (
	tunDeviceName = "tun0" // each namespace has its own
	mtu           = 1500
)

// tun connects a namespace to the switch. It carries complete IP packets, including checksums.
type tun struct {
	file *os.File // used for reads, which block in the Go runtime's poller
	fd   int      // the same descriptor, for non-blocking writes
}

// openTUN creates and opens a TUN device. It must be called on the namespace's thread.
func openTUN() (*tun, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	req, err := unix.NewIfreq(tunDeviceName)
	if err == nil {
		req.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI) // packets have no extra header, which also disables offloads
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, req)
	}
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("create a TUN device: %w", err)
	}
	return &tun{os.NewFile(uintptr(fd), tunDeviceName), fd}, nil
}

// bringUp assigns the device's address and makes it the default route.
func (t *tun) bringUp(ns *namespace, addr netip.Addr) error {
	return ns.runIPCommands(
		"link set lo up",
		fmt.Sprintf("link set %s mtu %d txqueuelen 10000 up", tunDeviceName, mtu),
		fmt.Sprintf("addr add %s/32 dev %s", addr, tunDeviceName),
		fmt.Sprintf("route add default dev %s", tunDeviceName),
	)
}

// changeAddress replaces the device's address.
func (t *tun) changeAddress(ns *namespace, from, to netip.Addr) error {
	return ns.runIPCommands(
		fmt.Sprintf("addr add %s/32 dev %s", to, tunDeviceName),
		fmt.Sprintf("addr del %s/32 dev %s", from, tunDeviceName),
		fmt.Sprintf("route replace default dev %s", tunDeviceName),
	)
}

// write delivers a packet to the namespace. Errors are ignored and act as packet loss.
func (t *tun) write(b []byte) { _, _ = unix.Write(t.fd, b) }
