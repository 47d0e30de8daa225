package admin

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/placement"
)

// Client is a client of a node's admin API. It is safe for concurrent use.
type Client struct {
	rt   http.RoundTripper
	name string // identifies the node in errors
}

// NewClient returns a client that sends requests through rt. name identifies the node in errors.
func NewClient(rt http.RoundTripper, name string) *Client { return &Client{rt: rt, name: name} }

// NewSocketClient returns a client of the node that serves the admin socket at path.
func NewSocketClient(path string) *Client {
	return NewClient(&http.Transport{
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return dialPatiently(ctx, path) },
		DisableKeepAlives: true, // connections are cheap, and Client has no Close method
	}, path)
}

// ErrNotFound is returned for a function that does not exist.
var ErrNotFound = errors.New("no such function")

// Status returns the node's status.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return c.get[Status](ctx, "/v1/status")
}

// ClusterStatus is like Status, but also lists the problems that only other nodes can see. It can take a few seconds if a node
// is unresponsive.
func (c *Client) ClusterStatus(ctx context.Context) (Status, error) {
	s, err := c.get[Status](ctx, "/v1/status?cluster=1")
	if err == nil && s.Verdict == "" {
		return s, errUnsupportedRelease(s)
	}
	return s, err
}

// Nodes lists the members.
func (c *Client) Nodes(ctx context.Context) ([]NodeStatus, error) {
	return c.get[[]NodeStatus](ctx, "/v1/nodes")
}

// Functions lists the functions.
func (c *Client) Functions(ctx context.Context) ([]FunctionStatus, error) {
	return c.get[[]FunctionStatus](ctx, "/v1/functions")
}

// Regions lists the cluster's regions.
func (c *Client) Regions(ctx context.Context) ([]perigee.RegionInfo, error) {
	return c.get[[]perigee.RegionInfo](ctx, "/v1/regions")
}

// Rows returns the signed status of each node, so that the caller can verify it without trusting the queried node.
func (c *Client) Rows(ctx context.Context) ([][]byte, error) {
	return c.get[[][]byte](ctx, "/v1/rows")
}

// Secrets lists the secrets of a function, which need not exist yet.
func (c *Client) Secrets(ctx context.Context, function string) ([]SecretStatus, error) {
	return c.get[[]SecretStatus](ctx, "/v1/functions/"+url.PathEscape(function)+"/secrets")
}

// Tokens lists the tokens.
func (c *Client) Tokens(ctx context.Context) ([]TokenStatus, error) {
	return c.get[[]TokenStatus](ctx, "/v1/tokens")
}

// Replaced lists the signed records that selected a function's live revisions so far. The next deploy names them in its
// own record in order to replace them.
type Replaced struct {
	Heads, Past []perigee.Digest
}

// Function returns a function's status and the signed records that its next deploy must replace. If the function does
// not exist, the error is ErrNotFound, and old lists the record of any earlier removal.
func (c *Client) Function(ctx context.Context, name string) (s *FunctionStatus, old Replaced, err error) {
	resp, err := c.do(ctx, http.MethodGet, "/v1/functions/"+url.PathEscape(name), nil)
	if err != nil {
		return nil, old, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		var e APIError
		if err := json.NewDecoder(resp.Body).Decode(&e); err != nil {
			return nil, old, fmt.Errorf("query %s for function %s: %w", c.name, name, err)
		}
		return nil, Replaced{e.Heads, e.Past}, fmt.Errorf("%w: %s: `perigee ls` lists all functions", ErrNotFound, name)
	}
	status, err := c.decode[FunctionStatus](resp)
	if err != nil {
		return nil, old, err
	}
	return &status, Replaced{status.Heads, status.Past}, nil
}

// Plan returns the placement that a function with this manifest would get.
func (c *Client) Plan(ctx context.Context, m *perigee.Manifest) (p placement.Plan, err error) {
	b, err := json.Marshal(withCurrentDefaults(m))
	if err != nil {
		return p, err
	}
	if p, err = c.post[placement.Plan](ctx, "/v1/plan", bytes.NewReader(b)); err == nil {
		return p, nil
	}

	// An older node's own refusal reads as if this program were too old.
	if status, statusErr := c.Status(ctx); statusErr == nil {
		if key := bundle.UnsupportedManifestKey(m, status.Manifests); key != "" {
			err = bundle.ErrUnknownKey(key, string(status.Node))
		}
	}
	return p, err
}

// ExplainRoute explains how a request for a URL would be routed. from is the client's location: a region, its city, an
// IP address or node:<id>. It defaults to the queried node's region. at is the node that the client connects to, and
// defaults to the nearest one.
func (c *Client) ExplainRoute(ctx context.Context, address, from, at, prefer, force string) (RouteExplanation, error) {
	q := url.Values{"url": {address}, "from": {from}, "at": {at}, "prefer": {prefer}, "force": {force}}
	return c.get[RouteExplanation](ctx, "/v1/explain/route?"+q.Encode())
}

// WhatIf simulates a change to the cluster.
func (c *Client) WhatIf(ctx context.Context, ask WhatIf) (placement.Outcome, error) {
	if ask.Manifest != nil {
		ask.Manifest = withCurrentDefaults(ask.Manifest)
	}
	return c.postJSON[placement.Outcome](ctx, "/v1/what-if", ask)
}

// Submit sends signed records to the cluster.
func (c *Client) Submit(ctx context.Context, records ...[]byte) (a Ack, err error) {
	var body bytes.Buffer
	if err := WriteFrames(&body, records...); err != nil {
		return a, err
	}
	return c.post[Ack](ctx, "/v1/records", &body)
}

// ErrRestarting matches the error of a deploy that failed with CodeRestarting.
var ErrRestarting = errors.New("the node is restarting")

// restartingError keeps the node's message and matches ErrRestarting.
type restartingError string

func (e restartingError) Error() string { return string(e) }
func (e restartingError) Unwrap() error { return ErrRestarting }

// maxDeployEventBytes is the maximum length of a line in a deploy response.
const maxDeployEventBytes = 1 << 20

// Deploy uploads a revision's signed record, a second signed record (pointer) that makes the revision live, and the
// bundle. Each step is reported to progress, which may be nil; the last event is returned. If the node aborted the
// deploy because it is restarting, the error matches ErrRestarting.
func (c *Client) Deploy(ctx context.Context, revision, pointer []byte, bundle io.Reader, progress func(DeployEvent)) (DeployEvent, error) {
	return c.deploy(ctx, "/v1/deploy", revision, pointer, bundle, progress)
}

func (c *Client) deploy(ctx context.Context, path string, revision, pointer []byte, bundle io.Reader, progress func(DeployEvent)) (DeployEvent, error) {
	var head bytes.Buffer
	if err := WriteFrames(&head, revision, pointer); err != nil {
		return DeployEvent{}, err
	}
	events, err := c.stream(ctx, http.MethodPost, path, io.MultiReader(&head, bundle))
	if err != nil {
		return DeployEvent{}, err
	}
	defer events.Close()

	lines := bufio.NewScanner(events)
	lines.Buffer(nil, maxDeployEventBytes)
	for lines.Scan() {
		var e DeployEvent
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			return e, fmt.Errorf("deploy through %s: read response: %w", c.name, err)
		}
		switch {
		case e.Code == CodeRestarting:
			return e, restartingError(e.Error)
		case e.Code == CodeUploadUnusable:
			return e, ErrUploadUnusable
		case e.Output != "":
			return e, &StartError{Err: errors.New(e.Error), Output: e.Output}
		case e.Error != "":
			return e, errors.New(e.Error)
		case e.Done:
			return e, nil
		case progress != nil:
			progress(e)
		}
	}
	err = lines.Err()
	if err == nil {
		err = io.ErrUnexpectedEOF
	}
	return DeployEvent{}, fmt.Errorf("deploy through %s: %w: %w; run the deploy again: it "+
		"continues where this one stopped", c.name, ErrDeployCutOff, err)
}

// ErrDeployCutOff matches the error of a deploy whose connection ended before the result arrived.
var ErrDeployCutOff = errors.New("the response ended early")

// uploadEngine uploads a language engine unless a node already has it. The deploy's records authorize the upload.
func (c *Client) uploadEngine(ctx context.Context, d perigee.Digest, engine func() ([]byte, error), progress func(DeployEvent), revision, pointer []byte) error {
	if stored, err := c.get[bool](ctx, "/v1/engines/"+d.String()); err != nil || stored { // the deploy reports a failure
		return nil
	}
	b, err := engine()
	if err != nil {
		return err
	}
	var head bytes.Buffer
	if err := WriteFrames(&head, revision, pointer); err != nil {
		return err
	}

	var sent atomic.Int64
	body := io.MultiReader(&head, io.TeeReader(bytes.NewReader(b), byteCounter{&sent}))
	event := DeployEvent{Step: StepSending, Detail: "the language engine", Total: perigee.Bytes(len(b))}
	err = reportUpload(progress, event, sent.Load, func() error {
		return c.notify(ctx, fmt.Sprintf("/v1/engines?size=%d", len(b)), body)
	})
	if err != nil {
		return fmt.Errorf("upload the language engine: %w", err)
	}
	return nil
}

// Place changes where a function runs. pointer is a signed record that names the live revision and the new placement
// rules.
func (c *Client) Place(ctx context.Context, pointer []byte) (Placed, error) {
	return c.post[Placed](ctx, "/v1/placement", bytes.NewReader(pointer))
}

// InvokePath is the API path prefix for invoking functions.
const InvokePath = "/v1/invoke/"

// Invoke sends a request to a function through the node, without needing DNS or a public certificate. The path of r is
// relative to the function's first route.
func (c *Client) Invoke(ctx context.Context, name string, r *http.Request) (*http.Response, error) {
	out := r.Clone(ctx)
	out.URL.Scheme, out.URL.Host, out.RequestURI = "http", "perigee", ""
	if err := SetPath(out.URL, InvokePath+url.PathEscape(name)+"/"+strings.TrimPrefix(r.URL.EscapedPath(), "/")); err != nil {
		return nil, fmt.Errorf("invoke %s: %w", name, err)
	}
	resp, err := c.rt.RoundTrip(out)
	if err != nil {
		return nil, fmt.Errorf("invoke %s through %s: %w", name, c.name, err)
	}
	return resp, nil
}

// Usage returns the cluster-wide usage of a function, or of all functions if function is "".
func (c *Client) Usage(ctx context.Context, function string) (Usage, error) {
	return c.get[Usage](ctx, "/v1/usage?"+url.Values{"function": {function}}.Encode())
}

// MaxLogEvent is the maximum size of an encoded LogEvent. A line has up to 4 KiB, and JSON escaping can make it six
// times larger.
const MaxLogEvent = 64 << 10

func (e LogEvent) isCaughtUp() bool { return e.CaughtUp }

// Limits of LogsQuery.Last.
const (
	DefaultLastLines = 1000
	MaxLastLines     = 5000
)

// LogsQuery selects log lines.
type LogsQuery struct {
	Search
	Last   int            // begin with up to this many of the latest lines; 0 = DefaultLastLines, or MaxLastLines with Since
	Node   perigee.NodeID // "" = all nodes
	Follow bool           // stream new lines until the context is canceled
}

// Logs calls event for each log line of a function, oldest first, and for each gap. If event returns an error, Logs
// stops and returns it.
func (c *Client) Logs(ctx context.Context, function string, q LogsQuery, event func(LogEvent) error) error {
	v := url.Values{}
	q.AddTo(v)
	if q.Last != 0 {
		v.Set("last", strconv.Itoa(q.Last))
	}
	if q.Node != "" {
		v.Set("node", string(q.Node))
	}
	if q.Follow {
		v.Set("follow", "1")
	}
	path := "/v1/functions/" + url.PathEscape(function) + "/logs?" + v.Encode()
	return c.readEvents(ctx, eventStream{name: "logs", path: path, maxEvent: MaxLogEvent, follow: q.Follow}, event)
}

// Backup streams a backup of the cluster. Pass it to ReadBackup to verify that it is complete.
func (c *Client) Backup(ctx context.Context) (io.ReadCloser, error) {
	return c.stream(ctx, http.MethodGet, "/v1/backup", nil)
}

// BackupAllowingStale is like Backup, but takes state whose primary is unreachable from the node's own replica.
func (c *Client) BackupAllowingStale(ctx context.Context) (io.ReadCloser, error) {
	return c.stream(ctx, http.MethodGet, "/v1/backup?stale=1", nil)
}

// PartialBackup is like Backup or BackupAllowingStale, but the file records that it need not have the functions that the node
// may not hold.
func (c *Client) PartialBackup(ctx context.Context, allowStale bool) (io.ReadCloser, error) {
	if allowStale {
		return c.stream(ctx, http.MethodGet, "/v1/backup?partial=1&stale=1", nil)
	}
	return c.stream(ctx, http.MethodGet, "/v1/backup?partial=1", nil)
}

// Drain asks the node to stop taking traffic; it keeps running.
func (c *Client) Drain(ctx context.Context) error {
	return c.notify(ctx, "/v1/drain", nil)
}

// Upgrade starts an in-place upgrade to a program on the node's machine and returns without waiting for the result. If
// program is "", the file currently at the node's own path is used.
func (c *Client) Upgrade(ctx context.Context, program string) error {
	return c.notify(ctx, "/v1/upgrade?program="+url.QueryEscape(program), nil)
}

// SetPath sets the path of u from an escaped path, preserving its exact escaping.
func SetPath(u *url.URL, escaped string) (err error) {
	u.RawPath = escaped
	u.Path, err = url.PathUnescape(escaped)
	return err
}
