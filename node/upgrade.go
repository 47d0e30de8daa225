package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/handover"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/adminapi"
	"github.com/perigee-edge/perigee/node/peercall"
)

// An in-place upgrade starts a second process. Only one process may own the data directory, so the old process releases
// it before the new one opens it. The usual alternatives do not fit: tableflip has no such handover step, a supervisor
// would be another process to upgrade, and SO_REUSEPORT resets queued TCP connections.

const (
	upgradeProgramCheckTimeout = 30 * time.Second // timeout for running the new program with --check
	successorPrepareTimeout    = 30 * time.Second // timeout for the new process to open its ports and files
	// The new process has functionLoadTimeout to load each function, because a new engine must recompile it and the
	// machine may be busy.
	functionLoadTimeout    = 5 * time.Minute
	successorExitTimeout   = 5 * time.Second  // time for a failed successor to exit gracefully
	successorStopTimeout   = 2 * time.Minute  // time for a successor to stop, besides drain_timeout
	predecessorExitTimeout = 10 * time.Second // time for the previous process to finish its last requests
	rollbackRetryDelay     = time.Second      // delay between attempts to restart the old program
	pendingWriteTimeout    = 5 * time.Second  // time for pending writes to respond that the node is restarting
	maxErrorOutputBytes    = 2 << 10          // bytes of a failed program's output to report
)

// Names of the sockets that are passed to the new process.
const (
	socketNameMeshUDP = "listen"
	socketNameMeshTCP = "listen tcp"
	socketNameHTTP3   = "http3"
	socketNameHTTPS   = "https"
	socketNameHTTP    = "http"
	socketNameHealth  = "admin_http"
	socketNameAdmin   = "admin_socket"
	socketNameDNS     = "dns" // not inherited: the new process opens the DNS port itself
)

// upgradeState is the upgrade progress that the status API reports.
type upgradeState struct {
	mu                  sync.Mutex // guards the fields below
	lastFailure         string     // why the last upgrade failed
	predecessorRunning  bool       // the previous process has not exited yet
	predecessorNotified bool       // the previous process knows of the takeover and will not roll back
}

// checkPredecessorNotified returns an error until the previous process has been notified of the takeover. Until then, it would
// restart the old program if this process exited.
func (u *upgradeState) checkPredecessorNotified() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.predecessorRunning && !u.predecessorNotified {
		return errors.New("the previous process has not been notified of the takeover yet")
	}
	return nil
}

func (u *upgradeState) overlapsPredecessor() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.predecessorRunning
}

func (u *upgradeState) failureReason() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.lastFailure
}

func (u *upgradeState) setFailure(failed string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.lastFailure = failed
}

func (u *upgradeState) markPredecessorNotified() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.predecessorNotified = true
}

func (u *upgradeState) setPredecessorRunning(running bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.predecessorRunning = running
}

func (u *upgradeState) begin() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.predecessorRunning {
		return errors.New("upgrade: the previous process is still finishing its requests: try again in a moment")
	}
	u.lastFailure = ""
	return nil
}

// Upgrade replaces this process with the given program without downtime. It returns when the upgrade has started, and
// Status reports the result. If program is "", the file currently at the node's own path is used.
func (n *Node) Upgrade(ctx context.Context, program string) error {
	if n.drained.Load() {
		return errors.New("upgrade: this node was drained for its removal: repeat `perigee node rm`, or stop and start the node to keep it")
	}
	if len(n.cfg.Command) == 0 {
		return errors.New("upgrade: this node was not started by `perigee node run`")
	}
	if isContainerMainProcess(os.Getpid(), os.Getppid(), initProcessName()) {
		return fmt.Errorf("upgrade: %w", errUpgradeInContainer)
	}
	if program == "" {
		program = n.cfg.Command[0]
	}
	if !filepath.IsAbs(program) {
		return fmt.Errorf("upgrade: %s: the path of the program must be absolute", program)
	}
	err := n.upgrade.begin()
	for until := time.Now().Add(predecessorExitTimeout); err != nil && time.Now().Before(until) && ctx.Err() == nil; err = n.upgrade.begin() {
		backoff.Sleep(ctx, 50*time.Millisecond)
	}
	if err != nil {
		return err
	}
	if err := n.checkUpgradeProgram(ctx, program); err != nil {
		return err
	}
	if c, running := n.commands.Running(); running {
		return fmt.Errorf("upgrade: it would cut off a running command: wait for it with `perigee run --attach %s %s`, or end it with --stop instead of --attach", c.Handle(), c.Function)
	}
	select {
	case n.upgradeRequests <- program:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("upgrade: another upgrade is in progress, or the node is stopping: %w", context.Cause(ctx))
	case <-time.After(upgradeProgramCheckTimeout):
		return errors.New("upgrade: another upgrade is in progress, or the node is stopping")
	}
}

// rejectAfterHandover rejects requests once the data directory has been handed over to a new process.
func (n *Node) rejectAfterHandover(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !n.handedOver.Load(), n.groups.IsCall(r) && !n.groups.DefersCalls(): // Release waits for open transactions, and later calls are relayed
			h.ServeHTTP(w, r)
		case n.groups.IsCall(r): // with this status, the sender repeats the call until it finds the next primary
			http.Error(w, peercall.ErrRestarts.Error(), http.StatusMisdirectedRequest)
		default:
			adminapi.WriteError(w, http.StatusServiceUnavailable, peercall.ErrRestarts)
		}
	})
}

// runUpgrade hands the node over to a new process. It reports whether this process should exit, because the successor
// is serving or ctx was canceled. If it returns false, nothing has changed. If the node was stopped during the handover,
// it also returns the successor. The caller stops that last, because it has the stores that in-flight requests use.
//
// Only one process may own the data directory. This process therefore stops everything except request handling, which
// continues with a frozen View until the successor is ready. If the successor fails after that point, the old program
// is restarted until it succeeds.
func (n *Node) runUpgrade(ctx context.Context, program string, inner []runningComponent) (over bool, toStop *handover.Successor) {
	n.log.Info("upgrading", "program", program)
	s, siblings, err := n.startSuccessor(ctx, program, "")
	if err != nil {
		n.log.Warn("upgrade failed, this process keeps serving", "err", err)
		n.upgrade.setFailure(err.Error())
		return false, nil
	}

	n.finishSteps(ctx)
	n.releaseDataDir(inner)
	firstFailure := ""
	for {
		if err = n.activateSuccessor(ctx, s); err == nil {
			break
		}
		if ctx.Err() != nil {
			closeAll(siblings)
			return n.exitWithoutSuccessor(ctx), s
		}

		s.Terminate(successorExitTimeout)
		n.closeSharedSockets(siblings)
		n.log.Error("the new process failed during an upgrade; the old process keeps serving requests", "pid", s.PID(), "err", err)
		if ctx.Err() != nil {
			return n.exitWithoutSuccessor(ctx), nil
		}

		// The data directory has been released, so the way back is a new process of the old program.
		if firstFailure == "" {
			firstFailure = fmt.Sprintf("%s did not take over: %v", program, err)
		} else {
			backoff.Sleep(ctx, rollbackRetryDelay)
		}
		for {
			s, siblings, err = n.startSuccessor(ctx, runningExecutablePath(n.cfg.Command[0]), firstFailure)
			if err == nil {
				break
			}
			n.log.Error("failed to start a process of the previous version after a failed upgrade; this process keeps serving and retries", "err", err)
			backoff.Sleep(ctx, rollbackRetryDelay)
			if ctx.Err() != nil {
				return n.exitWithoutSuccessor(ctx), nil
			}
		}
	}

	// The successor is serving. From now on, this process gets only the packets of its own QUIC connections.
	for _, c := range []net.PacketConn{n.cfg.Socket, n.cfg.OnHTTP3} {
		if c == nil {
			continue
		}
		if err := handover.Steer(c, handover.Steering{Prefix: n.connIDPrefix, MatchingToFirstSocket: true}); err != nil {
			n.log.Error("failed to steer packets to the new process", "err", err)
		}
	}
	closeAll(siblings)
	n.meshLink.AnnounceHandover() // peers send new requests on new connections, which reach the successor
	if err := handover.NotifySystemd(fmt.Sprintf("MAINPID=%d", s.PID())); err != nil {
		n.log.Warn("failed to notify the service manager of the new process", "err", err)
	}
	n.log.Info("the new process is serving", "pid", s.PID())

	if ctx.Err() != nil { // the signal was meant for the node, and its sender does not know the successor
		return true, s
	}
	return true, nil
}

// runningExecutablePath returns a path to the running executable that works even if the file has been replaced.
func runningExecutablePath(path string) string {
	const self = "/proc/self/exe"
	if _, err := os.Stat(self); err == nil {
		return self
	}
	return path
}

// startSuccessor starts a program, with copies of the sockets, and waits until it has read its settings.
func (n *Node) startSuccessor(ctx context.Context, program, failureReason string) (_ *handover.Successor, siblings []net.PacketConn, err error) {
	// The DNS port is released and not inherited. HeldPorts tells the successor not to expect it to be free yet.
	offer := handover.Offer{
		PredecessorPrefix: n.connIDPrefix,
		SuccessorPrefix:   handover.NewConnIDPrefix(),
		PreviousError:     failureReason,
		WaitsForProgress:  true,
		HeldPorts:         []string{n.socketName(socketNameDNS, n.cfg.DNS)},
	}
	sockets := map[string]any{}
	defer func() {
		if err != nil {
			n.closeSharedSockets(siblings)
		}
	}()

	for _, l := range n.inheritableListeners() {
		if l.listener != nil {
			sockets[l.name] = l.listener
		}
	}

	sockets[n.socketName(socketNameAdmin, n.cfg.AdminSocket)] = n.adminSocket

	// The successor gets its own socket on each UDP port, and packets are steered by the prefix of their connection ID.
	udpSockets := map[string]net.PacketConn{
		n.socketName(socketNameMeshUDP, n.cfg.Listen): n.cfg.Socket,
		n.socketName(socketNameHTTP3, n.cfg.HTTPS):    n.cfg.OnHTTP3,
	}
	for name, c := range udpSockets {
		if c == nil {
			continue
		}

		// The first socket is this process's. For now it keeps every packet without the successor's prefix, so also new
		// connections.
		sibling, err := handover.OpenSharedPort(c, handover.Steering{Prefix: offer.SuccessorPrefix, NonQUICToFirstSocket: true})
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
	if err = s.AwaitPrepared(successorPrepareTimeout); err != nil {
		s.Kill()
	}
	return s, siblings, err
}

// closeSharedSockets stops sharing ports with a failed successor.
func (n *Node) closeSharedSockets(siblings []net.PacketConn) {
	closeAll(siblings)
	for _, c := range []net.PacketConn{n.cfg.Socket, n.cfg.OnHTTP3} {
		if c != nil {
			_ = handover.StopSharingPort(c) // if this fails, SO_REUSEPORT stays set, which lets another node bind the port
		}
	}
}

func closeAll(conns []net.PacketConn) {
	for _, c := range conns {
		c.Close()
	}
}

// releaseDataDir stops everything except request handling and releases the data directory. All later writes to the directory
// fail, including those of operations that started earlier.
func (n *Node) releaseDataDir(inner []runningComponent) {
	n.handedOver.Store(true)
	n.adminSocket.GiveUp()
	ctx, cancel := context.WithTimeout(context.Background(), pendingWriteTimeout)
	defer cancel()
	n.pendingWrites.Stop(ctx)
	n.groups.Release() // while gossip still runs, so that this process learns of the new primaries
	stopComponents(inner)
	n.gossip.Freeze()
	n.canaries.Rest()
	n.dataDirLease.Revoke(peercall.ErrRestarts)
	n.budgets.Settle()
	n.usage.Settle()
	n.unlockDataDir()
}

// activateSuccessor lets a successor open the directory, and waits until it is ready.
func (n *Node) activateSuccessor(ctx context.Context, s *handover.Successor) error {
	if err := handover.Steer(n.cfg.Socket, handover.Steering{Prefix: s.Prefix}); err != nil { // mesh packets now go to the successor
		return err
	}
	if err := s.SignalRelease(); err != nil {
		return err
	}

	ready := make(chan error, 1)
	go func() { ready <- s.AwaitReady(functionLoadTimeout) }() // ends with the successor
	select {
	case err := <-ready:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// exitWithoutSuccessor logs that this process is stopping in the middle of an upgrade, before a new process has taken
// over.
func (n *Node) exitWithoutSuccessor(ctx context.Context) bool {
	n.log.Warn("the node was stopped during an upgrade", "err", context.Cause(ctx))
	return true
}

// drainAfterUpgrade drains this process's in-flight requests after the successor has taken over.
func (n *Node) drainAfterUpgrade(ctx context.Context, health []runningComponent) {
	stopComponents(health)
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.cfg.DrainTimeout)
	defer cancel()
	n.finishRequests(ctx)
	n.replicator.StopContainers()
	n.objects.Close()
	n.meshLink.Flush(ctx)
	n.log.Info("drained", "dur", time.Since(began))
}

// inheritableListener is a TCP listener that is passed to the successor. Its name includes the configured address, so a
// successor with a different address opens its own listener.
type inheritableListener struct {
	name      string
	listener  net.Listener
	nodeField *net.Listener
}

func (n *Node) socketName(key, addr string) string { return key + " " + addr }

func (n *Node) inheritableListeners() []inheritableListener {
	return []inheritableListener{
		{n.socketName(socketNameMeshTCP, n.cfg.Listen), n.meshTCP, &n.meshTCP},
		{n.socketName(socketNameHTTPS, n.cfg.HTTPS), n.cfg.OnHTTPS, &n.cfg.OnHTTPS},
		{n.socketName(socketNameHTTP, n.cfg.HTTP), n.cfg.OnHTTP, &n.cfg.OnHTTP},
		{n.socketName(socketNameHealth, n.cfg.Admin), n.healthListener, &n.healthListener},
	}
}

// inheritSockets adopts the sockets of the previous process.
func (n *Node) inheritSockets(p *handover.Predecessor) {
	n.connIDPrefix = p.SuccessorPrefix
	n.upgrade.lastFailure, n.upgrade.predecessorRunning = p.PreviousError, true
	for _, l := range n.inheritableListeners() {
		if on := p.Listener(l.name); on != nil {
			*l.nodeField = on
		}
	}
	if _, err := os.Lstat(n.cfg.AdminSocket); err == nil { // otherwise the socket file was deleted
		if on, ok := p.Listener(n.socketName(socketNameAdmin, n.cfg.AdminSocket)).(*net.UnixListener); ok {
			n.adminSocket = admin.NewSocket(on)
		}
	}
	if c := p.PacketConn(n.socketName(socketNameMeshUDP, n.cfg.Listen)); c != nil {
		n.cfg.Socket = c
	}
	if n.cfg.DisableHTTP3 {
		return
	}
	if c := p.PacketConn(n.socketName(socketNameHTTP3, n.cfg.HTTPS)); c != nil {
		n.cfg.OnHTTP3 = c
	}
}

// awaitReadyToTakeOver waits during an upgrade until this process is ready, and reports progress to the previous process. It
// returns whether this process should start serving.
func (n *Node) awaitReadyToTakeOver(ctx, failed context.Context) bool {
	p := n.cfg.Predecessor
	if p == nil {
		return true
	}
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	var lastReport time.Time
	for why := ""; ; {
		err := n.checkReady()
		if err == nil {
			return true
		}
		if s := err.Error(); s != why {
			why = s
			n.log.Debug("the new process is not ready to take over yet", "err", err)
		}
		if time.Since(lastReport) > time.Second {
			lastReport = time.Now()
			done, of, _ := n.countLoadedFunctions(n.View())
			_ = p.ReportProgress(done, of) // the previous process may have exited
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

// tellPredecessorToExit also starts a component that records when the previous process has exited.
func (n *Node) tellPredecessorToExit(start func(string, func(context.Context) error) runningComponent) []runningComponent {
	p := n.cfg.Predecessor
	if p == nil {
		return nil
	}
	n.gossip.Speak()
	n.adminSocket.SetUnlinkOnClose(true)
	return []runningComponent{start("predecessor", func(ctx context.Context) error {
		if err := p.Ready(); err != nil {
			n.log.Warn("failed to notify the previous process", "err", err)
		}
		n.upgrade.markPredecessorNotified()
		p.AwaitExit(ctx)
		n.upgrade.setPredecessorRunning(false)
		for _, c := range []net.PacketConn{n.cfg.Socket, n.cfg.OnHTTP3} {
			if c == nil || ctx.Err() != nil {
				continue
			}
			if err := handover.StopSharingPort(c); err != nil {
				n.log.Warn("failed to disable SO_REUSEPORT after an upgrade", "addr", c.LocalAddr().String(), "err", err)
			}
		}
		return nil
	})}
}

// outlastPredecessor delays a stop until the previous process has finished its requests. They use this process's stores,
// and systemd kills all other processes when the main one exits.
func (n *Node) outlastPredecessor(ctx context.Context) {
	if !n.upgrade.overlapsPredecessor() {
		return
	}

	n.log.Info("waiting for the previous process to finish its requests")
	ctx, cancel := context.WithTimeout(ctx, n.cfg.DrainTimeout+predecessorExitTimeout)
	defer cancel()
	for n.upgrade.overlapsPredecessor() && backoff.Sleep(ctx, 50*time.Millisecond) {
	}
}

// Command returns this process's argv, with the full path of the executable.
func Command() []string {
	path, err := os.Executable()
	if err != nil {
		return nil
	}
	return append([]string{strings.TrimSuffix(path, " (deleted)")}, os.Args[1:]...)
}
