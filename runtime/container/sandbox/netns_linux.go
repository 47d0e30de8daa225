package sandbox

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net"
	"os"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

const loopbackIndex = 1 // in every network namespace

// configureNetwork sets up the calling thread's new network namespace. Its only interface is the loopback, so no packet
// can leave, whatever the rules are. Every IPv4 address is local, and TCP to any but 127.0.0.1 and ContainerIPv4
// arrives at OutboundPort.
func configureNetwork() error {
	if err := routeAllToLoopback(); err != nil {
		return fmt.Errorf("configure the container's loopback interface: %w", err)
	}
	if err := divertOutbound(); err != nil {
		return fmt.Errorf("divert the container's connections: %w: run `modprobe -a nf_tables nft_tproxy`", err)
	}
	return os.WriteFile("/proc/sys/net/ipv4/ip_unprivileged_port_start", []byte("0"), 0)
}

func routeAllToLoopback() error {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return err
	}
	defer conn.Close()
	send := func(kind netlink.HeaderType, header any, attributes ...netlink.Attribute) error {
		head, headErr := binary.Append(nil, binary.NativeEndian, header)
		tail, tailErr := netlink.MarshalAttributes(attributes)
		if err := cmp.Or(headErr, tailErr); err != nil {
			return err
		}
		flags := netlink.Request | netlink.Acknowledge | netlink.Create
		_, err := conn.Execute(netlink.Message{Header: netlink.Header{Type: kind, Flags: flags}, Data: append(head, tail...)})
		return err
	}
	err = cmp.Or(
		// ip link set lo up
		send(unix.RTM_SETLINK, unix.IfInfomsg{Index: loopbackIndex, Flags: unix.IFF_UP, Change: unix.IFF_UP}),
		// ip address add 192.0.0.8/32 dev lo: resolvers skip IPv4 on a host without an address.
		send(unix.RTM_NEWADDR, unix.IfAddrmsg{Family: unix.AF_INET, Prefixlen: 32, Index: loopbackIndex},
			netlink.Attribute{Type: unix.IFA_LOCAL, Data: net.ParseIP(ContainerIPv4).To4()}),
		// ip route add local default dev lo src 127.0.0.1: with this source, replies are not diverted.
		send(unix.RTM_NEWROUTE, unix.RtMsg{
			Family:   unix.AF_INET,
			Table:    unix.RT_TABLE_LOCAL,
			Protocol: unix.RTPROT_BOOT,
			Scope:    unix.RT_SCOPE_HOST,
			Type:     unix.RTN_LOCAL,
		},
			netlink.Attribute{Type: unix.RTA_OIF, Data: binary.NativeEndian.AppendUint32(nil, loopbackIndex)},
			netlink.Attribute{Type: unix.RTA_PREFSRC, Data: []byte{127, 0, 0, 1}}),
	)
	// ip route add local fd00:17::1 dev lo: with an address instead, programs would try IPv6 for outbound connections.
	// This fails on a machine without IPv6, where no server can listen on it either.
	for _, addr := range []string{GatewayIPv6, ContainerIPv6} {
		_ = send(unix.RTM_NEWROUTE, unix.RtMsg{
			Family:   unix.AF_INET6,
			Dst_len:  128,
			Table:    unix.RT_TABLE_LOCAL,
			Protocol: unix.RTPROT_BOOT,
			Type:     unix.RTN_LOCAL,
		},
			netlink.Attribute{Type: unix.RTA_OIF, Data: binary.NativeEndian.AppendUint32(nil, loopbackIndex)},
			netlink.Attribute{Type: unix.RTA_DST, Data: net.ParseIP(addr)})
	}
	return err
}

// divertOutbound adds the rule "meta l4proto tcp ip daddr != { 127.0.0.1, 192.0.0.8 } tproxy to 127.0.0.1:1". Unlike a
// redirect, it needs no connection tracking, whose table a server without keep-alive would fill. Replies to GatewayIPv4 pass,
// because tproxy leaves the packets of an ordinary connected socket alone.
func divertOutbound() error {
	const destinationOffset = 16 // in the IPv4 header
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return err
	}
	table := conn.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "perigee"})
	chain := conn.AddChain(&nftables.Chain{
		Name:     "outbound",
		Table:    table,
		Type:     nftables.ChainTypeFilter,
		Hooknum:  nftables.ChainHookPrerouting,
		Priority: nftables.ChainPriorityMangle,
	})
	conn.AddRule(&nftables.Rule{
		Table: table,
		Chain: chain,
		Exprs: []expr.Any{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: destinationOffset, Len: 4},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{127, 0, 0, 1}},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: net.ParseIP(ContainerIPv4).To4()},
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{unix.IPPROTO_TCP}},
			&expr.Immediate{Register: 1, Data: []byte{127, 0, 0, 1}},
			&expr.Immediate{Register: 2, Data: binary.BigEndian.AppendUint16(nil, OutboundPort)},
			&expr.TProxy{Family: unix.NFPROTO_IPV4, TableFamily: unix.NFPROTO_IPV4, RegAddr: 1, RegPort: 2},
		},
	})
	err = conn.Flush()
	go conn.CloseLasting() // closing can wait many milliseconds for an RCU grace period
	return err
}

// openSockets creates sockets in the calling thread's network namespace. The caller closes them, also after an error.
func openSockets(kind socketKind, count int) (fds []int, err error) {
	family, style := unix.AF_INET, unix.SOCK_STREAM
	switch kind {
	case tcpSocket, outboundSocket:
	case tcp6Socket:
		family = unix.AF_INET6
	case udpSocket:
		style = unix.SOCK_DGRAM
	default:
		return nil, unknownOperation(opSockets + " " + string(kind))
	}
	for range min(count, maxDescriptors) {
		fd, err := unix.Socket(family, style|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		if err != nil {
			return fds, err
		}
		fds = append(fds, fd)
		if kind == outboundSocket {
			return fds, unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_TRANSPARENT, 1)
		}
	}
	return fds, nil
}

// allowGatewaySource lets a socket bind to an address that no interface has. Its port is chosen only when it connects,
// because bind cannot reuse the ports in TIME_WAIT, of which a server without keep-alive leaves many.
func allowGatewaySource(fd int) error {
	return cmp.Or(unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_FREEBIND, 1), unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1))
}
