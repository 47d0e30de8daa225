package wasihttp

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// StaticFilesHost is the host at which a program requests its revision's static files.
const StaticFilesHost = "files.assets.internal"

const (
	maxWarmUpFileBytes = 16 << 20
	maxWarmUpPathBytes = 200 // in a warning
)

// warmPaths implements start.warmPaths(), which a program calls if its manifest has no warm-up paths.
func warmPaths(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.TakesWarmPaths = true
	return append([]string{}, c.config.WarmPaths...), nil
}

// beginWarmUpRequest implements start.warmUp(path). The request lasts until the next one, or until the phase ends. The
// JavaScript engine ends its startup when it has nothing to run, even if a promise is pending, so only the host can tell
// that a request has not finished.
func beginWarmUpRequest(c *Call, call *hostcall.Call) (any, error) {
	c.endWarmUpRequest()
	path := call.String(0)
	c.startup.PendingWarmUp, c.afterWarmUp = strings.ToValidUTF8(path[:min(len(path), maxWarmUpPathBytes)], ""), true
	return nil, nil
}

func (c *Call) endWarmUpRequest() {
	if c.usedRandom && c.startup.RandomWarmUpPath == "" {
		c.startup.RandomWarmUpPath = c.startup.PendingWarmUp
	}
	c.startup.PendingWarmUp = ""
}

// readStaticFile implements start.staticFile(method, url, headers), and returns a responseHead in JSON, a line feed and
// the body. Static files belong to the revision, so unlike other responses they may become part of its snapshot. The
// operation blocks, because an engine has no event loop while it starts.
func readStaticFile(c *Call, call *hostcall.Call) (any, error) {
	u, err := url.Parse(call.String(1))
	isStaticFile := err == nil && u.Host == StaticFilesHost
	if !isStaticFile || c.config.StaticFiles == nil || c.Phase != abi.Starting {
		return nil, errors.New("only a warm-up request can read static files in this way")
	}

	header := abi.NewFields(nil, c.Limits)
	if err := c.addHeaders(&header, call.String(2)); err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(c.ctx, call.String(0), u.String(), nil)
	if err != nil {
		return nil, err
	}
	r.Header = header.Map()
	r.Header.Del("Accept-Encoding")

	resp, err := c.config.StaticFiles.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxWarmUpFileBytes+1))
	if err != nil {
		return nil, err
	}
	if len(body) > maxWarmUpFileBytes {
		return nil, errors.New("a warm-up request cannot read a static file of more than 16 MiB")
	}

	head, err := json.Marshal(responseHead{resp.StatusCode, http.StatusText(resp.StatusCode), c.headerList(resp.Header), int64(len(body))})
	return append(append(head, '\n'), body...), err
}
