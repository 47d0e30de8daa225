//go:build !linux

package handover

import (
	"errors"
	"net"
)

var errUpgradeUnsupported = errors.New("zero-downtime upgrades require Linux: stop the node and start it again")

// Sibling is not supported on this platform.
func Sibling(net.PacketConn, Steering) (net.PacketConn, error) { return nil, errUpgradeUnsupported }

// Steer is not supported on this platform.
func Steer(net.PacketConn, Steering) error { return errUpgradeUnsupported }

// Alone does nothing on this platform.
func Alone(net.PacketConn) error { return nil }
