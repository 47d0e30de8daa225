package osnet

import (
	"context"
	"io/fs"
	"net"
	"sync"
)

// inProcess maps each path to its *pipeListener. It stands for the file system, so it is global too.
var inProcess sync.Map

// pipeListener accepts connections from its own process.
type pipeListener struct {
	path   string
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// ListenInProcess returns a listener that only DialInProcess can reach. It creates no file.
func ListenInProcess(path string) net.Listener {
	l := &pipeListener{path: path, conns: make(chan net.Conn), closed: make(chan struct{})}
	inProcess.Store(path, l)
	return l
}

// DialInProcess connects to a listener of ListenInProcess.
func DialInProcess(ctx context.Context, path string) (net.Conn, error) {
	missing := &fs.PathError{Op: "dial", Path: path, Err: fs.ErrNotExist}
	found, _ := inProcess.Load(path)
	l, ok := found.(*pipeListener)
	if !ok {
		return nil, missing
	}

	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed:
		return nil, missing
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	inProcess.CompareAndDelete(l.path, l)
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: l.path} }
