//go:build !linux

package handover

import (
	"errors"
	"net"
)

var errUpgradeUnsupported = errors.New("zero-downtime upgrades require Linux: stop the node and start it again")

// OpenSharedPort is not supported on this platform.
func OpenSharedPort(net.PacketConn, Steering) (net.PacketConn, error) {
	return nil, errUpgradeUnsupported
}

// Steer is not supported on this platform.
func Steer(net.PacketConn, Steering) error { return errUpgradeUnsupported }

// StopSharingPort does nothing on this platform.
func StopSharingPort(net.PacketConn) error { return nil }
