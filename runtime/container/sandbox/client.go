package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// Client is a node's access to a service. It keeps no connection of its own, so it survives restarts of the service. It is
// safe for concurrent use.
type Client struct{ socket, owner string }

// NewClient returns a client of the service at a Unix socket. The owner identifies the node across restarts and upgrades:
// the service keeps an unpacked layer as long as one owner wants it.
func NewClient(socket, owner string) *Client { return &Client{socket, owner} }

// Info describes the service.
func (c *Client) Info(ctx context.Context) (Info, error) {
	resp, err := c.call(ctx, request{Op: opInfo})
	return resp.Info, err
}

// Unpack sends the layers that the service lacks, so that a later Create is fast.
func (c *Client) Unpack(ctx context.Context, layers []Layer) error {
	_, err := c.call(ctx, request{Op: opUnpack, Spec: Spec{Layers: layers}})
	return err
}

// Retain gives up the owner's unpacked layers, except those in keep. An owner that makes no call for a week gives up all.
func (c *Client) Retain(ctx context.Context, keep []perigee.Digest) error {
	_, err := c.call(ctx, request{Op: opRetain, Keep: keep})
	return err
}

// Create prepares an instance, whose program runs after Start. The context covers only this call. The caller must close
// the instance.
func (c *Client) Create(ctx context.Context, spec Spec) (*Instance, error) {
	spec.LikeDocker = true
	req := request{Op: opCreate, Spec: spec, Group: spec.Group.encode()}
	for _, entry := range spec.Env {
		req.Env = append(req.Env, []byte(entry))
	}
	conn, resp, err := c.open(ctx, req)
	if err != nil {
		return nil, err
	}
	if !resp.OwnAddress {
		conn.Close()
		closeDescriptors(resp.fds)
		return nil, errOutdated
	}

	in, err := newInstance(conn, spec, resp.fds)
	if err != nil {
		return nil, err
	}
	in.client, in.id, in.fallback = c, resp.ID, resp.Fallback
	return in, nil
}

// errOutdated refuses a service that a package upgrade has left running since release 0.8 or before.
var errOutdated = fmt.Errorf("%w, because it runs an unsupported release: run `systemctl restart perigee-sandbox`", ErrUnavailable)

// initPath is the path of process 1 inside a container.
const initPath = "/dev/init"

const selfTestDisk = 64 << 20

// Check runs a container without an image, which uses every feature that the service needs from the machine.
func (c *Client) Check(ctx context.Context) error {
	var output strings.Builder
	in, err := c.Create(ctx, Spec{
		Args:   []string{initPath, "--version"},
		Memory: 256 << 20,
		CPU:    1,
		Disk:   selfTestDisk,
		Stderr: &output,
	})
	if err != nil {
		return err
	}
	defer in.Close()
	if err := in.Start(ctx); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-in.Done():
	}
	if exit := in.Exit(); exit.Code != 0 {
		return fmt.Errorf("the test container failed with %s: %s", exit, strings.TrimSpace(output.String()))
	}
	return nil
}

// CheckFiles tests a writable layer on disk or in memory. It returns the result of Instance.DiskFallback.
func (c *Client) CheckFiles(ctx context.Context, onDisk bool) (fallback string, _ error) {
	spec := Spec{Args: []string{initPath}, Memory: 256 << 20, SelfTest: true}
	if onDisk {
		spec.Disk = selfTestDisk
	}
	in, err := c.Create(ctx, spec)
	if err != nil {
		return "", err
	}
	defer in.Close()
	return in.DiskFallback(), nil
}

func (c *Client) call(ctx context.Context, req request) (response, error) {
	conn, resp, err := c.open(ctx, req)
	if err == nil {
		conn.Close()
	}
	return resp, err
}

// open sends the first request of a new connection.
func (c *Client) open(ctx context.Context, req request) (*net.UnixConn, response, error) {
	dialed, err := osnet.DialUnix(c.socket)
	if err != nil {
		remedy := "start it with `systemctl enable --now perigee-sandbox`; if it fails, `journalctl -u perigee-sandbox` says why"
		if errors.Is(err, fs.ErrPermission) {
			remedy = "add the node's user to the group perigee-sandbox, and restart the node"
		}
		return nil, response{}, fmt.Errorf("%w: %v: %s", ErrUnavailable, err, remedy)
	}
	conn := dialed.(*net.UnixConn)

	req.Owner = c.owner
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	resp, err := exchange(conn, req)
	for err == nil && !resp.Missing.IsZero() {
		resp, err = supplyLayer(ctx, conn, req.Spec.Layers, resp)
	}
	stop()
	if err := cmp.Or(ctx.Err(), err); err != nil {
		conn.Close()
		closeDescriptors(resp.fds)
		return nil, response{}, err
	}
	return conn, resp, nil
}

func exchange(conn *net.UnixConn, req request) (response, error) {
	if err := writeMessage(conn, req); err != nil {
		return response{}, fmt.Errorf("%w: %v", ErrUnavailable, err)
	}
	return readResponse(conn)
}

var errBadResponse = errors.New("the sandbox service sent an invalid response")

// supplyLayer sends the layer that a response asks for, and returns the next response.
func supplyLayer(ctx context.Context, conn *net.UnixConn, layers []Layer, ask response) (response, error) {
	i := slices.IndexFunc(layers, func(l Layer) bool { return l.Digest == ask.Missing })
	if i < 0 || len(ask.fds) != 1 {
		return ask, errBadResponse
	}
	err := copyLayer(ctx, pipeFile(ask.fds[0]), layers[i])
	if err != nil {
		return response{}, fmt.Errorf("read layer %s: %w", ask.Missing.Short(), err)
	}
	return readResponse(conn)
}

func copyLayer(ctx context.Context, pipe *os.File, layer Layer) error {
	defer pipe.Close()
	stop := context.AfterFunc(ctx, func() { pipe.Close() })
	defer stop()
	r, err := layer.Open()
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(pipe, r)
	if errors.Is(err, syscall.EPIPE) {
		// The service has refused the layer. If the node's copy is damaged, a verifying reader says so at its end.
		_, err = io.Copy(io.Discard, r)
	}
	return err
}
