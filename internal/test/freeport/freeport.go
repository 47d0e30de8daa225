// Package freeport finds unused ports for servers that tests and benchmarks start as separate processes.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// triedPorts prevents a port from being returned again before its server listens on it.
var triedPorts sync.Map

// Port returns a port that is free for TCP and UDP on all the given IP addresses. It is below the ephemeral range,
// so that no outgoing connection takes it while its server starts or restarts.
func Port(ips ...string) (port string, err error) {
	for range 100 {
		port = strconv.Itoa(10_000 + rand.IntN(20_000))
		if _, seen := triedPorts.LoadOrStore(port, true); seen {
			err = fmt.Errorf("port %s was already used", port)
		} else if err = checkPortFree(ips, port); err == nil {
			return port, nil
		}
	}
	return "", fmt.Errorf("no free port: %w", err)
}

// Addr returns ip joined with a free port.
func Addr(ip string) (string, error) {
	port, err := Port(ip)
	if err != nil {
		return "", err
	}
	return net.JoinHostPort(ip, port), nil
}

func checkPortFree(ips []string, port string) error {
	for _, ip := range ips {
		addr := net.JoinHostPort(ip, port)
		udp, err := net.ListenPacket("udp", addr)
		if err != nil {
			return err
		}
		udp.Close()
		tcp, err := net.Listen("tcp", addr)
		if err != nil {
			return err
		}
		tcp.Close()
	}
	return nil
}
