package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
)

// liveIsolation returns the isolation that a deploy keeps unless the manifest has one, or "". A new preview or environment
// takes production's. live is nil for a new function.
func liveIsolation(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, live *admin.FunctionStatus) (_ string, err error) {
	if live == nil && m.Environment.Of != "" {
		live, _, err = p.Function(ctx, m.Environment.Of)
		if err != nil && !errors.Is(err, admin.ErrNotFound) {
			return "", fmt.Errorf("read the isolation of %s: %w", m.Environment.Of, err)
		}
	}

	if live == nil {
		return "", nil
	}
	return isolationOf(&live.Live.Manifest), nil
}

// isolationOf returns "" for a container or a site, which have none.
func isolationOf(m *perigee.Manifest) string {
	if m.Container != nil || m.Wasm == bundle.SiteWasm {
		return ""
	}
	return cmp.Or(m.Isolation, "request")
}

// warnOfIsolationChange is for a rollback or a promotion, which brings back the isolation of its revision.
func warnOfIsolationChange(w io.Writer, live, next *perigee.Manifest) {
	if from, to := isolationOf(live), isolationOf(next); from != to && from != "" && to != "" {
		fmt.Fprintf(w, "warning: the isolation changes from %q to %q, and later deploys keep that unless perigee.toml sets isolation\n", from, to)
	}
}

// printInstances says whether a server or a container runs once or several times, and what that means for the app.
func printInstances(w io.Writer, s *admin.FunctionStatus) {
	m := &s.Live.Manifest
	if !manifest.IsServerOrWorker(m) {
		return
	}
	const condition = "keep no sessions, uploads or locks in its memory or files"
	setting := manifest.SpreadBy(m, s.Policy())
	if manifest.IsServer(m) {
		printServerInstances(w, s, setting)
		return
	}
	serving := slices.IndexFunc(s.Replicas, func(h admin.Replica) bool { return h.Wanted == perigee.Warm })
	switch {
	case setting != "" && s.Policy().Max != 1:
		fmt.Fprintf(w, "it can run as several instances because of %s, so the app must %s\n", setting, condition)
	case setting == "" && serving >= 0:
		fmt.Fprintf(w, "one instance runs, on %s (placement.prefer chooses the place); two overlap during a deploy or a network partition\n", s.Replicas[serving].Node)
	}
}

// printServerInstances does so in one line. setting is the result of manifest.SpreadBy.
func printServerInstances(w io.Writer, s *admin.FunctionStatus, setting string) {
	if setting != "" && s.Policy().Max != 1 {
		fmt.Fprintf(w, "it can run as several long-lived instances because of %s, so the app must keep no sessions or locks in its memory\n", setting)
		return
	}

	where := ""
	if i := slices.IndexFunc(s.Replicas, func(h admin.Replica) bool { return h.Warmth == perigee.Warm && !h.Stopped }); i >= 0 {
		where = " on " + string(s.Replicas[i].Node)
	}
	fmt.Fprintf(w, "it runs as one long-lived server%s; to run it near every visitor, with fresh memory for each request, set isolation = \"request\"\n", where)
}
