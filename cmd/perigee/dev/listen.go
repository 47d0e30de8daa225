package dev

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// defaultHTTPPort is the default port for plain HTTP. If it is in use, a free port is chosen.
const defaultHTTPPort = 8080

// Address is the value of `perigee dev --listen`.
type Address struct {
	ip       netip.Addr // for plain HTTP and for the nodes' HTTPS ports
	httpPort string     // "" = defaultHTTPPort or a free port
}

// ParseAddress accepts "", "IP", "IP:PORT" and ":PORT". The host may also be "localhost". As in node.toml, ":PORT"
// means all addresses.
func ParseAddress(s string) (a Address, err error) {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		host = strings.Trim(cmp.Or(s, "localhost"), "[]")
	} else if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return a, fmt.Errorf("--listen %s: the port is not a number from 0 to 65535", s)
	}
	a.httpPort = port
	switch strings.ToLower(host) {
	case "localhost":
		a.ip = osnet.Loopback()
	case "":
		a.ip = netip.IPv4Unspecified()
	default:
		if a.ip, err = netip.ParseAddr(host); err != nil {
			return a, fmt.Errorf("--listen %s: expected IP, IP:PORT or :PORT, such as 0.0.0.0:3000", s)
		}
	}
	return a, nil
}

func (a Address) listen(port string) (net.Listener, error) {
	l, err := osnet.ListenTCP(net.JoinHostPort(a.ip.String(), port))
	if errors.Is(err, osnet.EADDRNOTAVAIL) {
		return nil, fmt.Errorf("%s is not an address of this machine: choose another with --listen", a.ip)
	}
	return l, err
}

// checkHTTPSPorts checks that each node can listen on its port.
func (a Address) checkHTTPSPorts(first, nodes int) error {
	for i := range nodes {
		port := 0
		if first != 0 {
			port = first + i
		}
		l, err := a.listen(strconv.Itoa(port))
		if errors.Is(err, osnet.EADDRINUSE) {
			return fmt.Errorf("%w: %s need the ports %d to %d: stop the process that uses them (another `perigee dev`?), or use --port N, or --port 0 for any",
				err, display.Plural(nodes, "node"), first, first+nodes-1)
		}
		if errors.Is(err, osnet.EACCES) {
			return fmt.Errorf("%w: the system reserves that port, as Hyper-V does on Windows: use --port N, or --port 0 for any", err)
		}
		if err != nil {
			return err
		}
		l.Close()
	}
	return nil
}

// listenHTTP opens the port for plain HTTP of the function with this index. The functions get consecutive ports where those
// are free. Unless --listen names a port, anyPort selects free ones.
func (a Address) listenHTTP(index int, anyPort bool) (net.Listener, error) {
	if a.httpPort != "" && index == 0 {
		l, err := a.listen(a.httpPort)
		if err != nil {
			return nil, fmt.Errorf("--listen: %w", err)
		}
		return l, nil
	}

	first, _ := strconv.Atoi(a.httpPort) // 0 if there is none
	if a.httpPort == "" && !anyPort {
		first = defaultHTTPPort
	}
	if first != 0 {
		if l, err := a.listen(strconv.Itoa(first + index)); err == nil {
			return l, nil
		}
	}
	return a.listen("0")
}

// localIP returns the address at which clients on this machine connect, with brackets if it is an IPv6 address.
func (a Address) localIP() string {
	ip := a.ip
	if ip.IsUnspecified() {
		ip = osnet.Loopback()
	}
	if ip.Is6() {
		return "[" + ip.String() + "]"
	}
	return ip.String()
}

// url returns the address of the plain HTTP listener for a browser on this machine.
func (a Address) url(l net.Listener) string {
	host := a.localIP()
	if host == "127.0.0.1" {
		host = "localhost"
	}
	return fmt.Sprintf("http://%s:%d", host, l.Addr().(*net.TCPAddr).Port)
}
