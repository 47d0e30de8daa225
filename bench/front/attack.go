package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	attackDuration               = 3 * time.Second
	attackSourceAddrCount        = 8
	minSignificantAttackCPUTime  = 100 * time.Millisecond // CPU time per attack below which the impact is ignored
	healthyClientRequestInterval = 20 * time.Millisecond
)

// attackCost records an attacker's CPU time and traffic.
type attackCost struct {
	CPU      time.Duration
	Sent     int64 // bytes on the sockets
	Received int64
	Count    int64 // connections, or packets for a connectionless flood
}

// attacker holds the target address and the traffic counters of one attack run.
type attacker struct {
	addr                           string
	smallReceiveBuffer             bool // use small receive buffers
	sent, received, connsOrPackets atomic.Int64
}

// runAttacker runs one attack in this child process and prints its cost.
func runAttacker(name, addr string) error {
	i := slices.IndexFunc(attacks, func(a attack) bool { return a.name == name })
	if i < 0 {
		return fmt.Errorf("unknown attack %q", name)
	}
	a := &attacker{addr: addr}
	run, err := attacks[i].prepare(a)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), attackDuration)
	defer cancel()
	before := processCPUTime()
	a.sent.Store(0)
	a.received.Store(0)
	run(ctx)
	return json.NewEncoder(os.Stdout).Encode(attackCost{processCPUTime() - before, a.sent.Load(), a.received.Load(), a.connsOrPackets.Load()})
}

func processCPUTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // cannot fail with these arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// measureAttacks runs each attack against a local node while a normal client sends 50 requests per second.
func measureAttacks(bin, only string) error {
	dir, err := os.MkdirTemp("", "front-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	self, err := os.Executable()
	if err != nil {
		return err
	}
	addr := freeAddr()
	origin, err := startServer("origin", addr, os.Stderr, self, "-origin", addr)
	if err != nil {
		return err
	}
	defer origin.Kill()
	node, err := startNode(filepath.Join(bin, "perigee"), dir, addr)
	if err != nil {
		return err
	}
	defer node.Kill()
	idle, err := measureImpact(node, func() error { time.Sleep(attackDuration); return nil })
	if err != nil {
		return err
	}
	printResult("attack_idle_cpu_ms", ms(idle.cpu))
	worst, failed, asked := 0.0, 0, 0
	for _, a := range attacks {
		if only != "" && !regexp.MustCompile(only).MatchString(a.name) {
			continue
		}
		ratio, h, err := measureAttack(node, a.name, idle.cpu)
		if err != nil {
			return fmt.Errorf("%s: %w", a.name, err)
		}
		if !a.isLegitimateBaseline {
			worst, failed, asked = max(worst, ratio), failed+h.healthyFailures, asked+len(h.healthyLatencies)
		}
	}
	printResult("amplification_max", worst)
	printResult("attack_healthy_failed", float64(failed))
	printResult("attack_healthy_failed_trials", float64(asked))
	return nil
}

// measureAttack runs one attack and prints the results. It returns the larger of the CPU and traffic amplification.
func measureAttack(node *server, name string, idle time.Duration) (ratio float64, h attackImpact, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, h, err
	}
	if err := waitIdle(node); err != nil {
		return 0, h, err
	}
	var s attackCost
	h, err = measureImpact(node, func() error {
		var out, errs bytes.Buffer
		c := exec.Command(self, "-attacker", name, node.addr)
		c.Stdout, c.Stderr = &out, &errs
		if err := c.Run(); err != nil {
			return fmt.Errorf("%w\n%s", err, errs.Bytes())
		}
		return json.Unmarshal(out.Bytes(), &s)
	})
	if err != nil {
		return 0, h, err
	}
	cpu := max(0, h.cpu-time.Duration(float64(idle)*float64(h.elapsed)/float64(attackDuration)))
	traffic := float64(s.Received) / float64(max(1, s.Sent))
	if cpu >= minSignificantAttackCPUTime {
		ratio = float64(cpu) / float64(max(s.CPU, time.Millisecond))
	}
	fmt.Printf("# %s: node %.0f ms, attacker %.0f ms; sent %d, received %d bytes; %d connections or packets; memory +%d MiB; healthy client p50 %.1f ms, p99 %.1f ms, %d of %d failed\n", name,
		ms(cpu), ms(s.CPU), s.Sent, s.Received, s.Count, h.memoryGrowth>>20, ms(h.healthyLatencies[len(h.healthyLatencies)/2]), ms(h.healthyLatencies[len(h.healthyLatencies)*99/100]), h.healthyFailures, len(h.healthyLatencies))
	printResult("amplification_"+name+"_cpu", ratio)
	printResult("amplification_"+name+"_bytes", traffic)
	return max(ratio, traffic), h, nil
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// attackImpact records an attack's effect on the node and on a normal client.
type attackImpact struct {
	cpu, elapsed     time.Duration
	memoryGrowth     int64 // peak growth of resident memory, in bytes
	healthyLatencies []time.Duration
	healthyFailures  int
}

// waitIdle waits until the node has finished the work left over from an attack.
func waitIdle(node *server) error {
	for limit := time.Now().Add(time.Minute); time.Now().Before(limit); {
		before, err := cpuTimeOf(node.PID())
		if err != nil {
			return err
		}
		time.Sleep(500 * time.Millisecond)
		after, err := cpuTimeOf(node.PID())
		if err != nil {
			return err
		}
		if after-before <= 50*time.Millisecond {
			return nil
		}
	}
	return errors.New("the node is still busy a minute after the attack")
}

// measureImpact measures a node and a healthy client while f runs.
func measureImpact(node *server, f func() error) (h attackImpact, err error) {
	pid := node.PID()
	before, err := cpuTimeOf(pid)
	if err != nil {
		return h, err
	}
	memory := residentBytes(pid)
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		h.healthyLatencies, h.healthyFailures = runHealthyClient(ctx, node.addr, func() { h.memoryGrowth = max(h.memoryGrowth, residentBytes(pid)-memory) })
	}()
	began := time.Now()
	err = f()
	stop()
	<-done
	if err != nil {
		return h, err
	}
	after, err := cpuTimeOf(pid)
	h.cpu, h.elapsed = after-before, time.Since(began)
	return h, err
}

// cpuTimeOf returns the CPU time of a process and its exited children.
func cpuTimeOf(pid int) (time.Duration, error) {
	b, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
	if err != nil {
		return 0, fmt.Errorf("the node exited: %w", err)
	}
	f := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	ticks := 0
	for _, s := range f[11:15] { // utime, stime, cutime, cstime
		n, err := strconv.Atoi(s)
		if err != nil {
			return 0, err
		}
		ticks += n
	}
	return time.Duration(ticks) * time.Second / 100, nil
}

func residentBytes(pid int) int64 {
	b, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "statm"))
	f := strings.Fields(string(b))
	if len(f) < 2 {
		return 0
	}
	n, _ := strconv.ParseInt(f[1], 10, 64)
	return n * int64(os.Getpagesize())
}

// sourceIP returns the source address of an attack's i-th connection. The normal client uses a different address.
func sourceIP(i int64) net.IP { return net.IPv4(127, 0, 1, byte(1+i%attackSourceAddrCount)) }
