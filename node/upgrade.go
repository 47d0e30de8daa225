package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/handover"
	"github.com/perigee-edge/perigee/internal/peerlink"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
)

// An upgrade starts a second process, and only one has the state: the old one gives it up before the new one opens it.
// tableflip knows no such hand-over, a supervisor would be one more process to upgrade, and SO_REUSEPORT for TCP resets
// connections that wait.

const (
	checkTime    = 30 * time.Second // for a program to say that it would start
	preparedTime = 30 * time.Second // for it to open what its settings name
	// For it to be warm for all that it is to serve, a process has loadStall from one function to the next: a new
	// engine compiles each again, and the machine may be busy. One that does not tell how far it is has silentTime.
	loadStall  = 5 * time.Minute
	silentTime = 15 * time.Minute
	// impatientTime is when this process takes over from one that ends it a minute after go, whatever is warm.
	impatientTime = 45 * time.Second
	endTime       = 5 * time.Second  // for a successor that failed to end in good order
	afterTime     = 10 * time.Second // for the process before this one to end its last requests
	returnPause   = time.Second      // between attempts to bring the old program back
	errandTime    = 5 * time.Second  // for peers and people to hear that the node restarts
	maxComplaint  = 2 << 10          // bytes of a program's last words
)

// The names of the sockets that are handed on.
const (
	socketMesh   = "listen"
	socketTCP    = "listen tcp"
	socketHTTP3  = "http3"
	socketHTTPS  = "https"
	socketHTTP   = "http"
	socketHealth = "admin_http"
	socketAdmin  = "admin_socket"
	portDNS      = "dns" // is not handed on
)

// upgradeState is what people are told of upgrades.
type upgradeState struct {
	mu     sync.Mutex // guards all below
	failed string     // why the last one failed
	after  bool       // the process before this one has not ended yet
	told   bool       // it has heard that this one serves, and does not start its program again
}

// taken returns an error until the process before this one knows that this one serves. Until then it would start the
// old program again if this one ended.
func (u *upgradeState) taken() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.after && !u.told {
		return errors.New("the previous process has not been notified of the takeover yet")
	}
	return nil
}

func (u *upgradeState) failure() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.failed
}

func (u *upgradeState) set(failed string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.failed = failed
}

func (u *upgradeState) setTold() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.told = true
}

func (u *upgradeState) setAfter(after bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.after = after
}

func (u *upgradeState) begin() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.after {
		return errors.New("upgrade: the previous process is still finishing its requests: try again in a moment")
	}
	u.failed = ""
	return nil
}

// serveUpgrade is for the socket only: who names a program that runs here has this machine.
func (n *Node) serveUpgrade(r *http.Request) (any, error) {
	if _, far := peerlink.PersonFrom(r.Context()); far {
		return nil, errRemoteUpgrade
	}
	return struct{}{}, n.Upgrade(r.Context(), r.URL.Query().Get("program"))
}

// Upgrade has a program take this node over without a moment in which nobody answers, and returns when
// that begins: Status says how it ends. "" stands for the node's own program, as it is on the disk now.
func (n *Node) Upgrade(ctx context.Context, program string) error {
	if len(n.cfg.Command) == 0 {
		return errors.New("upgrade: this node was not started by `perigee node run`")
	}
	if endsContainer(os.Getpid(), os.Getppid(), firstProcess()) {
		return fmt.Errorf("upgrade: %w", errContainer)
	}
	if program == "" {
		program = n.cfg.Command[0]
	}
	if !filepath.IsAbs(program) {
		return fmt.Errorf("upgrade: %s: the path of the program must be absolute", program)
	}
	err := n.upgrade.begin()
	for until := time.Now().Add(afterTime); err != nil && time.Now().Before(until) && ctx.Err() == nil; err = n.upgrade.begin() {
		control.Pause(ctx, 50*time.Millisecond)
	}
	if err != nil {
		return err
	}
	if err := n.checkProgram(ctx, program); err != nil {
		return err
	}
	select {
	case n.upgrades <- program:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("upgrade: another upgrade is in progress, or the node is stopping: %w", context.Cause(ctx))
	case <-time.After(checkTime):
		return errors.New("upgrade: another upgrade is in progress, or the node is stopping")
	}
}

// checkProgram asks a program whether it would start with this node's settings and data.
func (n *Node) checkProgram(ctx context.Context, program string) error {
	ctx, cancel := context.WithTimeout(ctx, checkTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, append(n.cfg.Command[1:len(n.cfg.Command):len(n.cfg.Command)], "--check")...)
	cmd.Args[0] = os.Args[0]
	out, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}
	if says := bytes.TrimSpace(out[:min(len(out), maxComplaint)]); len(says) > 0 {
		err = fmt.Errorf("%w: %s", err, says)
	}
	return fmt.Errorf("upgrade: %s would not start, so nothing was changed: %w", program, err)
}

// unlessFrozen keeps requests of peers and people from what another process has now.
func (n *Node) unlessFrozen(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n.frozen.Load() {
			fail(w, http.StatusServiceUnavailable, control.ErrRestarts)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// passOn has a program take over. It reports whether this process is to end: its successor serves, or
// ctx ended. If not, all is as before.
//
// Only one process may have the data directory. So this one stops everything but what serves requests,
// which goes on with the View of that moment, until the successor is ready. One that fails then is
// followed by this process's own program, again and again.
func (n *Node) passOn(ctx context.Context, program string, inner []part) (over bool) {
	n.log.Info("upgrading", "program", program)
	s, siblings, err := n.startSuccessor(ctx, program, "")
	if err != nil {
		n.log.Warn("upgrade failed, this process keeps serving", "err", err)
		n.upgrade.set(err.Error())
		return false
	}
	n.freeze(inner, s)
	trouble := ""
	for {
		if err = n.install(ctx, s); err == nil {
			break
		}
		s.End(endTime)
		n.closeSiblings(siblings)
		n.log.Error("the new process failed; requests are still served", "pid", s.PID(), "err", err)
		if ctx.Err() != nil {
			return n.endAlone(ctx)
		}
		if trouble == "" {
			trouble = fmt.Sprintf("%s did not take over: %v", program, err)
		} else {
			control.Pause(ctx, returnPause)
		}
		for s, siblings, err = n.startSuccessor(ctx, ownProgram(n.cfg.Command[0]), trouble); err != nil; s, siblings, err = n.startSuccessor(ctx, ownProgram(n.cfg.Command[0]), trouble) {
			n.log.Error("the old program failed to restart; requests are still served", "err", err)
			if control.Pause(ctx, returnPause); ctx.Err() != nil {
				return n.endAlone(ctx)
			}
		}
	}
	for _, c := range []net.PacketConn{n.cfg.Socket, n.cfg.OnHTTP3} {
		if c == nil {
			continue
		}
		if err := handover.Steer(c, handover.Steering{Mark: n.mark, MarkedFirst: true}); err != nil {
			n.log.Error("failed to steer packets to the new process", "err", err)
		}
	}
	closeAll(siblings)
	n.link.Moved()
	if err := handover.Notify(fmt.Sprintf("MAINPID=%d", s.PID())); err != nil {
		n.log.Warn("failed to notify the service manager of the new process", "err", err)
	}
	n.log.Info("the new process is serving", "pid", s.PID())
	return true
}

// ownProgram is what this process runs, even if its file was replaced meanwhile.
func ownProgram(path string) string {
	const self = "/proc/self/exe"
	if _, err := os.Stat(self); err == nil {
		return self
	}
	return path
}

// startSuccessor starts a program, with copies of the sockets, and waits until it has read its settings.
func (n *Node) startSuccessor(ctx context.Context, program, trouble string) (_ *handover.Successor, siblings []net.PacketConn, err error) {
	offer := handover.Offer{Mark: n.mark, Own: handover.NewMark(), Trouble: trouble, Patient: true, Holds: []string{n.named(portDNS, n.cfg.DNS)}}
	sockets := map[string]any{}
	defer func() {
		if err != nil {
			n.closeSiblings(siblings)
		}
	}()
	for _, l := range n.handedOn() {
		if l.on != nil {
			sockets[l.name] = l.on
		}
	}
	if !n.admin.Closed() {
		sockets[n.named(socketAdmin, n.cfg.AdminSocket)] = n.admin
	}
	for name, c := range map[string]net.PacketConn{n.named(socketMesh, n.cfg.Listen): n.cfg.Socket, n.named(socketHTTP3, n.cfg.HTTPS): n.cfg.OnHTTP3} {
		if c == nil {
			continue
		}
		sibling, err := handover.Sibling(c, handover.Steering{Mark: offer.Own, PlainFirst: true})
		if err != nil {
			return nil, siblings, err
		}
		siblings, sockets[name] = append(siblings, sibling), sibling
	}
	s, err := handover.Start(program, n.cfg.Command[1:], offer, sockets)
	if err != nil {
		return nil, siblings, err
	}
	defer context.AfterFunc(ctx, s.Kill)()
	if err = s.AwaitPrepared(preparedTime); err != nil {
		s.Kill()
	}
	return s, siblings, err
}

// closeSiblings ends the sharing of ports with a successor that failed.
func (n *Node) closeSiblings(siblings []net.PacketConn) {
	closeAll(siblings)
	for _, c := range []net.PacketConn{n.cfg.Socket, n.cfg.OnHTTP3} {
		if c != nil {
			_ = handover.Alone(c) // at worst another node can share the port
		}
	}
}

func closeAll(conns []net.PacketConn) {
	for _, c := range conns {
		c.Close()
	}
}

// freeze stops everything but what serves requests, and lets go of the directory: whoever writes into it from
// then on fails, however long ago it began.
func (n *Node) freeze(inner []part, heir *handover.Successor) {
	n.frozen.Store(true)
	n.admin.GiveUp(heir.Tells()) // the first releases don't know this socket
	ctx, cancel := context.WithTimeout(context.Background(), errandTime)
	defer cancel()
	n.errands.Stop(ctx)
	end(inner)
	n.gossip.Freeze()
	n.trials.Rest()
	n.files.End(control.ErrRestarts)
	n.budgets.Settle()
	n.usage.Settle()
	n.unlock()
}

// install lets a successor open the directory, and waits until it is ready.
func (n *Node) install(ctx context.Context, s *handover.Successor) error {
	defer context.AfterFunc(ctx, func() { s.End(endTime) })()
	if err := handover.Steer(n.cfg.Socket, handover.Steering{Mark: s.Mark}); err != nil { // it is the member from now on
		return err
	}
	if err := s.Go(); err != nil {
		return err
	}
	return s.AwaitReady(loadStall, silentTime)
}

// endAlone ends a frozen process that has no successor.
func (n *Node) endAlone(ctx context.Context) bool {
	n.log.Warn("stopped during an upgrade", "err", context.Cause(ctx))
	return true
}

// finish ends what this process still serves when another has taken over.
func (n *Node) finish(ctx context.Context, health []part) {
	end(health)
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.cfg.DrainTimeout)
	defer cancel()
	if err := n.proxy.Drain(ctx); err != nil {
		n.log.Warn("drain timed out; in-flight requests were aborted", "err", err)
	}
	n.log.Info("drained", "dur", time.Since(began))
}

// handedOnSocket is a listener of TCP under the name of its setting and that one's value: a successor
// with another value opens its own.
type handedOnSocket struct {
	name string
	on   net.Listener
	take *net.Listener
}

func (n *Node) named(key, addr string) string { return key + " " + addr }

func (n *Node) handedOn() []handedOnSocket {
	return []handedOnSocket{
		{n.named(socketTCP, n.cfg.Listen), n.meshTCP, &n.meshTCP},
		{n.named(socketHTTPS, n.cfg.HTTPS), n.cfg.OnHTTPS, &n.cfg.OnHTTPS},
		{n.named(socketHTTP, n.cfg.HTTP), n.cfg.OnHTTP, &n.cfg.OnHTTP},
		{n.named(socketHealth, n.cfg.Admin), n.health, &n.health},
	}
}

// inherit takes the sockets of the process before this one.
func (n *Node) inherit(p *handover.Predecessor) {
	n.mark = p.Own
	n.upgrade.failed, n.upgrade.after = p.Trouble, true
	for _, l := range n.handedOn() {
		if on := p.Listener(l.name); on != nil {
			*l.take = on
		}
	}
	if _, err := os.Lstat(n.cfg.AdminSocket); err == nil { // else somebody deleted the file
		if on, ok := p.Listener(n.named(socketAdmin, n.cfg.AdminSocket)).(*net.UnixListener); ok {
			n.admin = admin.NewSocket(on)
		}
	}
	if c := p.PacketConn(n.named(socketMesh, n.cfg.Listen)); c != nil {
		n.cfg.Socket = c
	}
	if n.cfg.DisableHTTP3 {
		return
	}
	if c := p.PacketConn(n.named(socketHTTP3, n.cfg.HTTPS)); c != nil {
		n.cfg.OnHTTP3 = c
	}
}

// awaitTurn waits, where another process still serves, until this one is ready to, and tells that one how far it is.
// It reports whether this one is to serve.
func (n *Node) awaitTurn(ctx, failed context.Context) bool {
	p := n.cfg.Predecessor
	if p == nil {
		return true
	}
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	var told time.Time
	for why := ""; ; {
		err := n.ready()
		if err == nil {
			return true
		}
		if s := err.Error(); s != why {
			why = s
			n.log.Debug("not ready to take over", "err", err)
		}
		if time.Since(told) > time.Second {
			told = time.Now()
			done, of, _ := n.loaded(n.View())
			_ = p.Loading(done, of) // one that is gone needs no word
		}
		if !p.Patient && p.SinceGo() > impatientTime {
			n.log.Warn("taking over before all functions are loaded, because the previous process waits only one minute", "err", err)
			n.readiness.end()
			return true
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		case <-failed.Done():
			return false
		}
	}
}

// tellPredecessor has the process before this one end, and notes when it has.
func (n *Node) tellPredecessor(start func(string, func(context.Context) error) part) []part {
	p := n.cfg.Predecessor
	if p == nil {
		return nil
	}
	n.gossip.Speak()
	n.admin.SetUnlinkOnClose(true)
	return []part{start("predecessor", func(ctx context.Context) error {
		if err := p.Ready(); err != nil {
			n.log.Warn("failed to notify the previous process", "err", err)
		}
		n.upgrade.setTold()
		p.AwaitEnd(ctx)
		n.upgrade.setAfter(false)
		for _, c := range []net.PacketConn{n.cfg.Socket, n.cfg.OnHTTP3} {
			if c == nil || ctx.Err() != nil {
				continue
			}
			if err := handover.Alone(c); err != nil {
				n.log.Warn("failed to disable port sharing", "addr", c.LocalAddr().String(), "err", err)
			}
		}
		return nil
	})}
}

// Command returns the argv by which this process started, with the path of its program.
func Command() []string {
	path, err := os.Executable()
	if err != nil {
		return nil
	}
	return append([]string{strings.TrimSuffix(path, " (deleted)")}, os.Args[1:]...)
}
