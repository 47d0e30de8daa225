package sandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	startTimeout = time.Minute // for the OCI runtime, not for the program
	callTimeout  = startTimeout + 10*time.Second
	closeTimeout = 10 * time.Second
)

// Instance is the node's handle on one container. It is safe for concurrent use.
type Instance struct {
	callMu sync.Mutex // callMu allows one request at a time
	conn   *net.UnixConn

	pipes []*os.File
	done  chan struct{}
	exit  Exit // exit is set before done is closed

	client   *Client
	group    *Group // group may be nil
	id       string
	fallback string

	sockets, sockets6 socketStock
	destination       atomic.Int32 // the index of the one that the latest connection used
	nodePorts         sync.Map     // the keys are the ports of Listen

	usageMu   sync.Mutex
	lastUsage Usage
}

func newInstance(conn *net.UnixConn, spec Spec, fds []int) (*Instance, error) {
	if len(fds) != 4 {
		conn.Close()
		closeDescriptors(fds)
		return nil, errBadResponse
	}
	stdin, stdout, stderr, status := pipeFile(fds[0]), pipeFile(fds[1]), pipeFile(fds[2]), pipeFile(fds[3])
	in := &Instance{conn: conn, group: spec.Group, pipes: []*os.File{stdin, stdout, stderr, status}, done: make(chan struct{})}
	go func() {
		defer stdin.Close()
		if spec.Stdin != nil {
			_, _ = io.Copy(stdin, spec.Stdin) // a program need not read all of its input
		}
	}()
	var output sync.WaitGroup
	var writing sync.Mutex
	output.Go(func() { copyOutput(spec.Stdout, stdout, &writing) })
	output.Go(func() { copyOutput(spec.Stderr, stderr, &writing) })
	go func() {
		in.readExit(status)
		output.Wait()
		close(in.done)
	}()
	return in, nil
}

// copyOutput reads a pipe to its end even if w fails, because a full pipe would block the program.
func copyOutput(w io.Writer, pipe io.Reader, writing *sync.Mutex) {
	buf := make([]byte, 8<<10)
	for {
		n, err := pipe.Read(buf)
		if err != nil {
			return
		}
		if w != nil {
			writing.Lock()
			_, _ = w.Write(buf[:n])
			writing.Unlock()
		}
	}
}

func (in *Instance) readExit(status io.Reader) {
	if err := json.NewDecoder(io.LimitReader(status, maxMessageBytes)).Decode(&in.exit); err != nil {
		in.exit = Exit{Code: killedExitCode, Err: fmt.Errorf("%w: it stopped while the container was running", ErrUnavailable)}
		in.usageMu.Lock()
		defer in.usageMu.Unlock()
		in.exit.Usage = in.lastUsage
	}
}

// Start runs the program. A program that does not exist starts, and exits with status 127. If the context ends during the
// call, the instance is killed.
func (in *Instance) Start(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { in.conn.Close() })
	_, err := in.call(request{Op: opStart})
	if interrupted := !stop(); interrupted {
		return ctx.Err()
	}
	return err
}

// Signal sends a signal to the program. It does nothing after the exit.
func (in *Instance) Signal(signal syscall.Signal) error {
	_, err := in.call(request{Op: opSignal, Signal: signal})
	return err
}

// Usage returns the current usage, or the final usage after the exit.
func (in *Instance) Usage() (Usage, error) {
	select {
	case <-in.done:
		return in.exit.Usage, nil
	default:
	}
	resp, err := in.call(request{Op: opUsage, Group: in.group.encode()})
	in.usageMu.Lock()
	defer in.usageMu.Unlock()
	if err == nil {
		in.lastUsage = resp.Usage
	}
	return in.lastUsage, err
}

// Done returns a channel that is closed once all processes have ended and their output is written.
func (in *Instance) Done() <-chan struct{} { return in.done }

// Exit waits for Done, and returns how the instance ended.
func (in *Instance) Exit() Exit {
	<-in.done
	return in.exit
}

// Close kills the instance and waits for Done. It does not close listeners and connections.
func (in *Instance) Close() {
	in.conn.Close()
	select {
	case <-in.done:
	case <-time.After(closeTimeout): // the service hangs, so closing the pipes must end the wait
	}
	for _, pipe := range in.pipes {
		pipe.Close()
	}
	in.sockets.close()
	in.sockets6.close()
	<-in.done
}

func (in *Instance) call(req request) (response, error) {
	in.callMu.Lock()
	defer in.callMu.Unlock()
	if err := in.conn.SetDeadline(time.Now().Add(callTimeout)); err != nil {
		return response{}, fmt.Errorf("the container has stopped: %w", net.ErrClosed)
	}
	resp, err := exchange(in.conn, req)
	if errors.Is(err, ErrUnavailable) {
		in.conn.Close() // a late response would be mistaken for that of the next request
	}
	return resp, err
}
