package admin

import (
	"bufio"
	"bytes"
	"cmp"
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
	"time"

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
func (c *Client) Status(ctx context.Context) (s Status, err error) {
	return s, c.get(ctx, "/v1/status", &s)
}

// ClusterStatus is like Status, but also lists the problems that only other nodes can see. It can take a few seconds if a node
// is unresponsive.
func (c *Client) ClusterStatus(ctx context.Context) (s Status, err error) {
	if err = c.get(ctx, "/v1/status?cluster=1", &s); err == nil && s.Verdict == "" {
		return s, errUnsupportedRelease(s)
	}
	return s, err
}

// Nodes lists the members.
func (c *Client) Nodes(ctx context.Context) (s []NodeStatus, err error) {
	return s, c.get(ctx, "/v1/nodes", &s)
}

// Functions lists the functions.
func (c *Client) Functions(ctx context.Context) (s []FunctionStatus, err error) {
	return s, c.get(ctx, "/v1/functions", &s)
}

// Regions lists the cluster's regions.
func (c *Client) Regions(ctx context.Context) (s []perigee.RegionInfo, err error) {
	return s, c.get(ctx, "/v1/regions", &s)
}

// Rows returns the signed status of each node, so that the caller can verify it without trusting the queried node.
func (c *Client) Rows(ctx context.Context) (rows [][]byte, err error) {
	return rows, c.get(ctx, "/v1/rows", &rows)
}

// Secrets lists the secrets of a function, which need not exist yet.
func (c *Client) Secrets(ctx context.Context, function string) (s []SecretStatus, err error) {
	return s, c.get(ctx, "/v1/functions/"+url.PathEscape(function)+"/secrets", &s)
}

// Tokens lists the tokens.
func (c *Client) Tokens(ctx context.Context) (s []TokenStatus, err error) {
	return s, c.get(ctx, "/v1/tokens", &s)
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
	s = new(FunctionStatus)
	if err := c.decode(resp, s); err != nil {
		return nil, old, err
	}
	return s, Replaced{s.Heads, s.Past}, nil
}

// Plan returns the placement that a function with this manifest would get.
func (c *Client) Plan(ctx context.Context, m *perigee.Manifest) (p placement.Plan, err error) {
	b, err := json.Marshal(withCurrentDefaults(m))
	if err != nil {
		return p, err
	}
	if err = c.post(ctx, "/v1/plan", bytes.NewReader(b), &p); err == nil {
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
func (c *Client) ExplainRoute(ctx context.Context, address, from, at, prefer, force string) (e RouteExplanation, err error) {
	q := url.Values{"url": {address}, "from": {from}, "at": {at}, "prefer": {prefer}, "force": {force}}
	return e, c.get(ctx, "/v1/explain/route?"+q.Encode(), &e)
}

// WhatIf simulates a change to the cluster.
func (c *Client) WhatIf(ctx context.Context, ask WhatIf) (o placement.Outcome, err error) {
	if ask.Manifest != nil {
		ask.Manifest = withCurrentDefaults(ask.Manifest)
	}
	b, err := json.Marshal(ask)
	if err != nil {
		return o, err
	}
	return o, c.post(ctx, "/v1/what-if", bytes.NewReader(b), &o)
}

// Submit sends signed records to the cluster.
func (c *Client) Submit(ctx context.Context, records ...[]byte) (a Ack, err error) {
	var body bytes.Buffer
	if err := WriteFrames(&body, records...); err != nil {
		return a, err
	}
	return a, c.post(ctx, "/v1/records", &body, &a)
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
	resp, err := c.do(ctx, http.MethodPost, path, io.MultiReader(&head, bundle))
	if err != nil {
		return DeployEvent{}, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return DeployEvent{}, c.responseError(resp)
	}
	lines := bufio.NewScanner(resp.Body)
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
	var stored bool
	if err := c.get(ctx, "/v1/engines/"+d.String(), &stored); err != nil || stored { // the deploy reports a failure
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
		return c.post(ctx, fmt.Sprintf("/v1/engines?size=%d", len(b)), body, nil)
	})
	if err != nil {
		return fmt.Errorf("upload the language engine: %w", err)
	}
	return nil
}

// Place changes where a function runs. pointer is a signed record that names the live revision and the new placement
// rules.
func (c *Client) Place(ctx context.Context, pointer []byte) (p Placed, err error) {
	return p, c.post(ctx, "/v1/placement", bytes.NewReader(pointer), &p)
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
func (c *Client) Usage(ctx context.Context, function string) (u Usage, err error) {
	return u, c.get(ctx, "/v1/usage?"+url.Values{"function": {function}}.Encode(), &u)
}

// MaxLogEvent is the maximum size of an encoded LogEvent. A line has up to 4 KiB, and JSON escaping can make it six
// times larger.
const MaxLogEvent = 64 << 10

// LogsQuery selects log lines.
type LogsQuery struct {
	Since  time.Time      // zero = all buffered lines
	Node   perigee.NodeID // "" = all nodes
	Follow bool           // stream new lines until the context is canceled
}

// Logs calls event for each log line of a function, oldest first, and for each gap. If event returns an error, Logs
// stops and returns it.
func (c *Client) Logs(ctx context.Context, function string, q LogsQuery, event func(LogEvent) error) error {
	v := url.Values{}
	if !q.Since.IsZero() {
		v.Set("since", strconv.FormatInt(q.Since.UnixNano(), 10))
	}
	if q.Node != "" {
		v.Set("node", string(q.Node))
	}
	if q.Follow {
		v.Set("follow", "1")
	}
	resp, err := c.do(ctx, http.MethodGet, "/v1/functions/"+url.PathEscape(function)+"/logs?"+v.Encode(), nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return c.responseError(resp)
	}
	caughtUp := false
	in := bufio.NewScanner(resp.Body)
	in.Buffer(nil, MaxLogEvent)
	for in.Scan() {
		if len(in.Bytes()) == 0 {
			continue // an empty line is a heartbeat
		}
		var e LogEvent
		if err := json.Unmarshal(in.Bytes(), &e); err != nil {
			return fmt.Errorf("logs through %s: read response: %w", c.name, err)
		}
		caughtUp = caughtUp || e.CaughtUp
		if err := event(e); err != nil {
			return err
		}
	}
	if err := in.Err(); err != nil || q.Follow || !caughtUp {
		return fmt.Errorf("logs through %s: the stream ended: %w", c.name, cmp.Or(ctx.Err(), err, io.ErrUnexpectedEOF))
	}
	return nil
}

// Backup streams a backup of the cluster. Pass it to ReadBackup to verify that it is complete.
func (c *Client) Backup(ctx context.Context) (io.ReadCloser, error) {
	return c.backup(ctx, "/v1/backup")
}

// BackupAllowingStale is like Backup, but takes state whose primary is unreachable from the node's own replica.
func (c *Client) BackupAllowingStale(ctx context.Context) (io.ReadCloser, error) {
	return c.backup(ctx, "/v1/backup?stale=1")
}

// PartialBackup is like Backup or BackupAllowingStale, but the file records that it need not have the functions that the node
// may not hold.
func (c *Client) PartialBackup(ctx context.Context, allowStale bool) (io.ReadCloser, error) {
	if allowStale {
		return c.backup(ctx, "/v1/backup?partial=1&stale=1")
	}
	return c.backup(ctx, "/v1/backup?partial=1")
}

func (c *Client) backup(ctx context.Context, path string) (io.ReadCloser, error) {
	resp, err := c.do(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		return nil, c.responseError(resp)
	}
	return resp.Body, nil
}

// Drain asks the node to stop taking traffic; it keeps running.
func (c *Client) Drain(ctx context.Context) error {
	return c.post(ctx, "/v1/drain", nil, nil)
}

// Upgrade starts an in-place upgrade to a program on the node's machine and returns without waiting for the result. If
// program is "", the file currently at the node's own path is used.
func (c *Client) Upgrade(ctx context.Context, program string) error {
	return c.post(ctx, "/v1/upgrade?program="+url.QueryEscape(program), nil, nil)
}

func (c *Client) get(ctx context.Context, path string, out any) error {
	resp, err := c.do(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return c.decode(resp, out)
}

func (c *Client) post(ctx context.Context, path string, body io.Reader, out any) error {
	resp, err := c.do(ctx, http.MethodPost, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if out == nil && resp.StatusCode < 300 {
		return nil
	}
	return c.decode(resp, out)
}

func (c *Client) do(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://perigee"+path, body)
	if err != nil {
		return nil, err
	}
	resp, err := c.rt.RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("request to %s: %w", c.name, err)
	}
	return resp, nil
}

func (c *Client) decode(resp *http.Response, out any) error {
	if resp.StatusCode != http.StatusOK {
		return c.responseError(resp)
	}
	if err := json.NewDecoder(resp.Body).Decode(out); err != nil {
		return fmt.Errorf("request to %s: read response: %w", c.name, err)
	}
	return nil
}

func (c *Client) responseError(resp *http.Response) error {
	b, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	var e APIError
	if json.Unmarshal(b, &e) == nil && e.Error != "" {
		return errors.New(e.Error)
	}

	text := strings.TrimSpace(string(b))
	if text == "404 page not found" { // the answer of a ServeMux that lacks the route
		text = "the node runs an earlier release: upgrade it, or connect to another node"
	}
	return fmt.Errorf("request to %s: %s: %s", c.name, resp.Status, text)
}

// SetPath sets the path of u from an escaped path, preserving its exact escaping.
func SetPath(u *url.URL, escaped string) (err error) {
	u.RawPath = escaped
	u.Path, err = url.PathUnescape(escaped)
	return err
}
