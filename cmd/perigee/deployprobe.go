package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// This file reports a revision that has failed its probe.

const (
	probeReportTimeout = 10 * time.Second // for the visitor's request, and for the log
	maxProbeLogLines   = 30
)

// checkAsVisitor returns an error if a revision that went live despite its probe gives its visitors a server error. The
// probe alone does not prove that: it ran before the function had its stores, and before other functions knew it.
func checkAsVisitor(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, probeResult string) error {
	if m.Private || strings.HasPrefix(probeResult, "no response within") {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, probeReportTimeout)
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee/", nil) // the URL is valid
	resp, err := p.Invoke(ctx, m.Name, r)
	if err != nil {
		return nil // the probe's warning stands
	}
	defer resp.Body.Close()

	if resp.StatusCode < http.StatusInternalServerError {
		return nil
	}
	return fmt.Errorf("%s is live, but its visitors get status %d: fix the function, or set `health` in its manifest to a path "+
		"that it can serve", m.Name, resp.StatusCode)
}

// printRevisionLog prints the end of a revision's log. A probe is sent several times, so it leaves out repeated lines.
func printRevisionLog(ctx context.Context, w io.Writer, t *clusterTarget, function string, id perigee.RevisionID) {
	ctx, cancel := context.WithTimeout(ctx, probeReportTimeout)
	defer cancel()
	p, err := t.clientInsideResidency(ctx, function)
	if err != nil {
		return // the probe's result is what matters
	}

	var lines []string
	_ = p.Logs(ctx, function, admin.LogsQuery{}, func(e admin.LogEvent) error { // a partial log helps too
		if e.Line != nil && e.Line.Revision == id && !slices.Contains(lines, e.Line.Text) {
			lines = append(lines, e.Line.Text)
			lines = lines[max(0, len(lines)-maxProbeLogLines):]
		}
		return nil
	})
	if len(lines) > 0 {
		fmt.Fprintf(w, "the log of revision %s:\n  %s\n", id, strings.Join(lines, "\n  "))
	}
}
