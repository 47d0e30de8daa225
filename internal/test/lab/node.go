//go:build linux

package lab

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee"
)

// Node is an emulated machine in the lab. Its methods are safe for concurrent use.
type Node struct {
	Name   string
	Region perigee.Region
	Dir    string // working directory; with a private disk, its contents are visible only on the node

	lab  *Lab
	ns   *namespace
	port *switchPort

	mu      sync.Mutex // guards process
	process *process   // nil until Start is called
}

// process is a node's background process.
type process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process exits
	err  error         // exit error, valid after done is closed
}

// setUp creates the node's network namespace, TUN device and directory.
func (n *Node) setUp(c NodeConfig) (err error) {
	if err := os.MkdirAll(n.Dir, 0o700); err != nil {
		return err
	}
	if n.ns, err = newNamespace(c.Disk > 0); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			n.ns.close()
		}
	}()
	private, public := n.lab.allocateAddresses()
	public = cmp.Or(c.Addr, public)
	if c.NAT == NoNAT {
		private = public
	}
	line := trafficShaper{bitsPerSecond: n.lab.cfg.Bandwidth, maxQueueDelay: n.lab.cfg.MaxQueueDelay}
	n.port = &switchPort{region: n.Region, private: private, public: public, uplink: line, downlink: line, noUDP: c.NoUDP}
	if c.NAT != NoNAT {
		n.port.nat = newNATDevice(c.NAT, private, public)
	}
	if err := n.ns.do(func() error {
		if c.Disk > 0 {
			if err := unix.Mount("tmpfs", n.Dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0700", c.Disk)); err != nil {
				return fmt.Errorf("mount the node's disk: %w", err)
			}
		}
		n.port.tun, err = openTUN()
		return err
	}); err != nil {
		return err
	}
	if err := n.port.tun.bringUp(n.ns, private); err != nil {
		n.port.tun.file.Close()
		return err
	}
	n.lab.net.attachPort(n.port)
	return nil
}

// Addr returns the address at which other nodes see this one.
func (n *Node) Addr() netip.Addr {
	n.lab.net.mu.Lock()
	defer n.lab.net.mu.Unlock()
	return n.port.public
}

// ChangeIP assigns a new IP address to a node without NAT.
func (n *Node) ChangeIP() error {
	from := n.Addr()
	_, to := n.lab.allocateAddresses()
	if err := n.port.tun.changeAddress(n.ns, from, to); err != nil {
		return fmt.Errorf("lab: move %s: %w", n.Name, err)
	}
	n.lab.net.changeAddress(n.port, to)
	return nil
}

// SetBandwidth sets the node's bandwidth in both directions, in bit/s. Zero means unlimited.
func (n *Node) SetBandwidth(bits int64) {
	n.lab.net.mu.Lock()
	defer n.lab.net.mu.Unlock()
	n.port.uplink.bitsPerSecond, n.port.downlink.bitsPerSecond = bits, bits
}

// SetCongestionControl selects the algorithm of the node's new TCP connections, such as "cubic" or "bbr".
func (n *Node) SetCongestionControl(name string) error {
	return n.ns.runIPCommands(fmt.Sprintf("route replace default dev %s congctl %s", tunDeviceName, name))
}

// ReplaceFile makes the node's programs see another file at a path. Only a node with a private disk has its own mounts.
func (n *Node) ReplaceFile(path, replacement string) error {
	if !n.ns.ownMounts {
		return fmt.Errorf("lab: replace %s: %s has no private disk", path, n.Name)
	}
	return n.ns.do(func() error { return unix.Mount(replacement, path, "", unix.MS_BIND, "") })
}

// DropUDP blocks or unblocks the node's UDP traffic in both directions.
func (n *Node) DropUDP(drop bool) {
	n.lab.net.mu.Lock()
	defer n.lab.net.mu.Unlock()
	n.port.noUDP = drop
}

// Traffic returns what the node has sent and received so far.
func (n *Node) Traffic() Traffic {
	n.lab.net.mu.Lock()
	defer n.lab.net.mu.Unlock()
	return n.port.traffic
}

// LogPath returns the file that receives the output of background processes.
func (n *Node) LogPath() string { return filepath.Join(n.lab.cfg.Dir, n.Name+".log") }

// Start runs the lab's binary in the background with the given arguments. It fails if the binary is already running.
func (n *Node) Start(args ...string) error { return n.StartProgram(n.lab.cfg.Binary, args...) }

// StartProgram is like Start but runs the given program.
func (n *Node) StartProgram(program string, args ...string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil && !n.process.exited() {
		return fmt.Errorf("lab: start %s: already running", n.Name)
	}
	log, err := os.OpenFile(n.LogPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	p := &process{cmd: n.command(context.Background(), program, args), done: make(chan struct{})}
	p.cmd.Stdout, p.cmd.Stderr = log, log
	if err := n.ns.do(p.cmd.Start); err != nil {
		return fmt.Errorf("lab: start %s: %w", n.Name, err)
	}
	n.process = p
	go func() {
		defer close(p.done)
		p.err = p.cmd.Wait()
	}()
	return nil
}

func (n *Node) command(ctx context.Context, program string, args []string) *exec.Cmd {
	c := exec.CommandContext(ctx, program, args...)
	c.Dir = n.Dir
	home := filepath.Join(n.Dir, "home")
	c.Env = append(append(os.Environ(), "HOME="+home, "PERIGEE_HOME="+home, "PERIGEE_YES=1", "PATH="+filepath.Dir(n.lab.cfg.Binary)+":"+os.Getenv("PATH")), n.lab.cfg.Env...)
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // sent when the namespace's thread exits
	c.WaitDelay = 2 * time.Second                                    // child processes may keep the output pipes open
	return c
}

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Command returns a command that runs the lab's binary in the node's directory, for a caller that needs its input and output as
// streams. It runs outside the node's network, so it is only for commands that use the admin socket.
func (n *Node) Command(ctx context.Context, args ...string) *exec.Cmd {
	return n.command(ctx, n.lab.cfg.Binary, args)
}

// Running reports whether the background process is running.
func (n *Node) Running() bool { return n.PID() != 0 }

// PID returns the ID of the background process, or 0 if there is none.
func (n *Node) PID() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil || n.process.exited() {
		return 0
	}
	return n.process.cmd.Process.Pid
}

// Kill sends SIGKILL to the background process, if any, and waits for it to exit.
func (n *Node) Kill() {
	_ = n.signalAndWait(context.Background(), syscall.SIGKILL)
}

// KillAll is like Kill, but also sends SIGKILL to the node's other Processes.
func (n *Node) KillAll() {
	n.Kill()
	for _, pid := range n.Processes() {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

// Processes returns the IDs of the processes in the node's directory. They include those started by an upgrade, which are
// not children of the lab.
func (n *Node) Processes() (pids []int) {
	links, _ := filepath.Glob("/proc/[0-9]*/cwd")
	for _, link := range links {
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(link)))
		if cwd, _ := os.Readlink(link); err == nil && pid != os.Getpid() && cwd == n.Dir {
			pids = append(pids, pid)
		}
	}
	return pids
}

// Stop sends SIGTERM to the background process, waits for it and returns its exit error.
func (n *Node) Stop(ctx context.Context) error { return n.signalAndWait(ctx, syscall.SIGTERM) }

// Wait waits for the background process and returns its exit error.
func (n *Node) Wait(ctx context.Context) error { return n.signalAndWait(ctx, 0) }

func (n *Node) signalAndWait(ctx context.Context, sig syscall.Signal) error {
	n.mu.Lock()
	p := n.process
	n.mu.Unlock()
	if p == nil {
		return nil
	}
	if sig != 0 {
		if err := p.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
			return err
		}
	}
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return fmt.Errorf("lab: %s is still running: %w", n.Name, context.Cause(ctx))
	}
}

// Exec runs the lab's binary on the node and waits for it. An error includes its standard error output.
func (n *Node) Exec(ctx context.Context, args ...string) (stdout string, err error) {
	return n.Run(ctx, n.lab.cfg.Binary, args...)
}

// Run is like Exec but runs the given program.
func (n *Node) Run(ctx context.Context, program string, args ...string) (stdout string, err error) {
	var out, warn bytes.Buffer
	c := n.command(ctx, program, args)
	c.Stdout, c.Stderr = &out, &warn
	if err := n.ns.do(c.Start); err != nil {
		return "", fmt.Errorf("lab: on %s: %w", n.Name, err)
	}
	if err := c.Wait(); err != nil {
		return out.String(), fmt.Errorf("on %s: %v: %w: %s", n.Name, args, err, bytes.TrimSpace(warn.Bytes()))
	}
	return out.String(), nil
}

// Dial opens a connection from inside the node's namespace, to an IP address and port or to a local Unix socket.
func (n *Node) Dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	enter := n.ns.doOnNewThread
	if network == "unix" {
		enter = n.ns.do // this thread sees the node's mounts, and the dial does not block
	}
	err = enter(func() error {
		var d net.Dialer
		conn, err = d.DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// ListenPacket opens a UDP socket on the node.
func (n *Node) ListenPacket(addr string) (conn net.PacketConn, err error) {
	err = n.ns.do(func() error {
		conn, err = net.ListenPacket("udp4", addr)
		return err
	})
	return conn, err
}

// Listen opens a TCP socket on the node.
func (n *Node) Listen(addr string) (l net.Listener, err error) {
	err = n.ns.do(func() error {
		l, err = net.Listen("tcp4", addr)
		return err
	})
	return l, err
}
