package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/subprocess"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/lambdaapi"
	"github.com/perigee-edge/perigee/runtime/container/network"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

const (
	// MeterInterval is how often an instance's usage is recorded.
	MeterInterval = 5 * time.Second

	drainTimeout = 5 * time.Minute  // a retired instance has this long to finish its requests
	stopGrace    = 10 * time.Second // the time between the stop signal and SIGKILL, as in Docker
	exitWait     = time.Second      // a broken connection waits this long for the exit status that explains it
)

type instanceState int

const (
	starting  instanceState = iota
	ready                   // the instance takes requests
	finishing               // a Lambda runtime has responded, and has not asked for the next event yet
	retired                 // the instance takes no more requests
)

// instance is one container.
type instance struct {
	pool       *pool
	createdAt  time.Time
	output     *output
	stdin      io.Reader // may be nil
	calls      calls
	uploads    uploadRoom
	inService  context.Context // this context is canceled when the instance is retired
	endService context.CancelFunc
	drained    chan struct{} // this channel is closed when a retired instance has no requests

	killedFor atomic.Pointer[runtime.GuestError] // see kill

	// These fields are set before the instance is ready.
	box     box
	network *network.Network
	server  *server             // this is nil for a Lambda runtime or a command
	lambda  *lambdaapi.Instance // this is nil for a server or a command

	attribution *attribution // this is nil without Spec.Attribution

	// Only the instance's goroutine uses these fields.
	meteredAt  time.Time
	meteredCPU time.Duration

	// Executor.mu guards the fields below.
	state    instanceState
	requests int
	sockets  int  // open WebSockets keep an instance from being idle, but do not delay its replacement
	stalled  bool // the server does not respond at the moment; see watchdog
	readyAt  time.Time
	usedAt   time.Time
	data     string // see WrittenFiles.Data

	hasDatabase bool // a scan has found one, which a stop would erase

	busy           busyTime
	reservedMemory perigee.Bytes // its share of Config.Memory
	memory         memoryUse     // this is zero for a container
}

func newInstance(p *pool) *instance {
	in := &instance{pool: p, createdAt: time.Now(), output: newOutput(p), drained: make(chan struct{})}
	in.attribution = newAttribution(in)
	in.calls.pool, in.calls.attribution = p, in.attribution
	in.inService, in.endService = context.WithCancel(context.Background())
	return in
}

// run is the life of an instance that serves requests.
func (in *instance) run() {
	defer in.close()
	if err := in.start(); err != nil {
		in.pool.fail(in, &startError{err, in.output.lastLines()})
		return
	}
	in.pool.markReady(in)

	goroutines := &in.pool.executor.goroutines
	switch {
	case in.pool.manifest.RunsOnV8():
		goroutines.Go((&v8Watch{instance: in}).run)
	case in.server != nil:
		goroutines.Go(in.server.watch)
		fallthrough
	default:
		goroutines.Go(in.watchFiles)
	}

	in.supervise()
	in.attribution.awaitCloseEvents()
	in.stop()
}

// create prepares the container and its network. Nothing runs yet.
func (in *instance) create(ctx context.Context, args, env []string, stdout, stderr io.Writer) (err error) {
	p := in.pool
	if p.spec.ChildFiles != nil {
		in.meteredAt = time.Now()
		in.box, err = newChild(p.spec.ChildFiles, sandbox.Spec{Args: args, Env: env, Stdin: in.stdin, Stdout: stdout, Stderr: stderr})
		return err
	}
	box, err := p.executor.cfg.Sandbox.Create(ctx, p.withEnvironment(sandbox.Spec{
		Layers: p.spec.Layers,
		Args:   args,
		Env:    env,
		Dir:    p.spec.Process.Dir,
		User:   p.spec.Process.User,
		Memory: int64(p.memory()),
		Group:  p.memoryGroup(),
		CPU:    p.manifest.Limits.CPU,
		Stdin:  in.stdin,
		Stdout: stdout,
		Stderr: stderr,
	}))
	if err != nil {
		return err
	}
	in.box, in.meteredAt = box, time.Now()
	in.network, err = network.Attach(box, network.Config{
		Egress:   p.spec.Egress,
		Outbound: &in.calls,
		Context:  in.calls.context,
		Port:     p.spec.Process.Port,
		Log:      in.output.report,
		Watch:    in.attribution.watchConnection,
	})
	return err
}

// start returns once the instance can take requests.
func (in *instance) start() error {
	p, process := in.pool, &in.pool.spec.Process
	env := process.Env
	if p.lambda != nil {
		env = p.lambda.Env(lambdaAddress, slices.Clone(env))
	}
	if p.spec.Input != "" {
		in.stdin = strings.NewReader(p.spec.Input)
	}
	args := slices.Concat(process.Entrypoint, process.Command)
	if err := in.create(in.inService, args, env, in.output.stream(slog.LevelInfo), in.output.stream(slog.LevelWarn)); err != nil {
		return err
	}
	awaitReady, err := in.connect()
	if err != nil {
		return err
	}
	limit := p.manifest.Container.StartupTimeout()
	ctx, cancel := context.WithTimeout(in.inService, limit)
	defer cancel()
	if err := in.box.Start(ctx); err != nil {
		return err
	}
	p.executor.goroutines.Go(func() {
		<-in.box.Done()
		cancel()
		if in.lambda != nil {
			in.lambda.Close(asGuestError(in.exitError()))
		}
	})

	if p.manifest.RunsOnV8() {
		p.executor.goroutines.Go(in.watchMemory)
		defer in.measureMemory() // for its size before the first request
	}

	err = awaitReady(ctx)
	switch {
	case err == nil:
		return in.refuseEmulator()
	case errors.Is(ctx.Err(), context.DeadlineExceeded) && p.manifest.RunsOnV8():
		return fmt.Errorf("the program's top-level code has not finished within %v", limit)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("the container was not ready within %v (container.startup): %w", limit, err)
	case ctx.Err() != nil && in.hasExited():
		return in.exitError()
	}
	in.awaitExit() // a Lambda runtime prints its error after it has reported it
	return err
}

// connect sets up the instance's protocol, and returns the function that waits until the process speaks it.
func (in *instance) connect() (awaitReady func(context.Context) error, _ error) {
	if in.pool.manifest.IsBackgroundWorker() {
		return in.awaitWorker, nil
	}
	if in.pool.lambda == nil {
		in.server = newServer(in)
		if in.attribution != nil {
			return in.server.awaitReady, in.attribution.listen()
		}
		return in.server.awaitReady, nil
	}
	listener, err := in.box.Listen(lambdaPort)
	if err != nil {
		return nil, err
	}
	in.lambda = in.pool.lambda.Serve(listener)
	return in.lambda.Ready, nil
}

// supervise returns when the process has exited or should stop.
func (in *instance) supervise() {
	p := in.pool
	meter := time.NewTicker(MeterInterval)
	defer meter.Stop()
	idle := time.NewTimer(p.manifest.Container.IdleTimeout())
	defer idle.Stop()
	var overdue <-chan time.Time
	for retired := in.inService.Done(); ; {
		select {
		case <-meter.C:
			if err := in.meter(); err != nil && retired != nil {
				in.output.report("stopping " + p.subject() + ": " + err.Error())
				p.retire(in, stopBudget)
			}
		case <-idle.C:
			in.findDataNow() // the latest request may have created a database
			idle.Reset(p.retireIfIdle(in))
		case <-retired:
			retired, overdue = nil, time.After(p.drainTime())
		case <-in.box.Done():
			p.fail(in, in.exitError())
			return
		case <-in.drained:
			return
		case <-overdue:
			return
		case <-p.executor.closing:
			return
		}
	}
}

// stop asks the process to exit, and waits for the grace period.
func (in *instance) stop() {
	if in.server != nil {
		in.server.closeIdleConnections() // many servers wait for them
	}
	if err := in.box.Signal(stopSignal(in.pool.spec.Process.StopSignal)); err != nil {
		return // the process has exited
	}
	grace := stopGrace
	if in.lambda != nil {
		grace = lambdaStopGrace
	}
	select {
	case <-in.box.Done():
	case <-time.After(grace):
		in.output.report(fmt.Sprintf("killing %s, which has not exited %v after its stop signal", in.pool.subject(), grace))
	}
}

// stopSignal parses an image's STOPSIGNAL, which is a name or a number. The default is SIGTERM.
func stopSignal(name string) syscall.Signal {
	if n, err := strconv.ParseUint(name, 10, 6); err == nil && n > 0 {
		return syscall.Signal(n)
	}
	if signal := subprocess.SignalNamed("SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG")); signal != 0 {
		return signal
	}
	return syscall.SIGTERM
}

// close kills the processes that are left, and releases the instance's resources.
func (in *instance) close() {
	if in.box != nil {
		in.reportErasedData()
		in.box.Close()
		_ = in.meter() // the instance has stopped anyway
	}
	if in.lambda != nil {
		in.lambda.Close(ErrDown)
	}
	if in.server != nil {
		in.server.closeIdleConnections()
	}
	if in.attribution != nil {
		in.attribution.server.Close()
	}
	if in.network != nil {
		in.network.Close()
	}
	in.output.flush()
	e := in.pool.executor
	e.mu.Lock()
	defer e.mu.Unlock()
	in.pool.retireLocked(in, stopUnloaded)
	e.freeLocked(in)
}

// meter records the usage since its previous call.
func (in *instance) meter() error {
	now := time.Now()
	used := Usage{Time: now.Sub(in.meteredAt), Fuel: in.calls.fuel.Swap(0)}
	in.meteredAt = now
	if total, err := in.box.Usage(); err == nil && total.CPU > in.meteredCPU {
		used.CPU, in.meteredCPU = total.CPU-in.meteredCPU, total.CPU
	}
	in.pool.executor.cfg.Metrics.cpuSeconds.Add(used.CPU.Seconds())

	if in.pool.manifest.RunsOnV8() {
		used = in.withoutIdleTime(used)
		if used == (Usage{}) {
			return nil
		}
	}
	return in.pool.spec.Record(used)
}

func (in *instance) hasExited() bool {
	select {
	case <-in.box.Done():
		return true
	default:
		return false
	}
}

// awaitExit reports whether the process exits within exitWait.
func (in *instance) awaitExit() bool {
	select {
	case <-in.box.Done():
		return true
	case <-time.After(exitWait):
		return false
	}
}

// exitError says why the process has exited.
func (in *instance) exitError() error {
	exit := in.box.Exit()
	switch {
	case in.killedFor.Load() != nil:
		return in.killedFor.Load()
	case exit.Err != nil:
		return exit.Err
	case exit.Evicted != "":
		return &runtime.GuestError{Kind: runtime.GuestTrap, Detail: "the container was killed, because " + exit.Evicted}
	case exit.GroupOOM:
		return in.pool.executor.outOfSharedMemory()
	case exit.OOM, in.pool.manifest.RunsOnV8() && strings.Contains(in.output.lastLines(), "JavaScript heap out of memory"):
		return in.pool.outOfMemory()
	}
	return &runtime.GuestError{Kind: runtime.GuestTrap, Detail: fmt.Sprintf("%s exited with status %d", in.pool.subject(), exit.Code)}
}
