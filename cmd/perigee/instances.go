package main

import (
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/node/admin"
)

// printInstances says whether a server or a container runs once or several times, and what that means for the app.
func printInstances(w io.Writer, s *admin.FunctionStatus) {
	m := &s.Live.Manifest
	if !defaults.IsServerOrWorker(m) {
		return
	}
	const condition = "keep no sessions, uploads or locks in its memory or files"
	setting := defaults.SpreadBy(m, s.Policy())
	if defaults.IsServer(m) {
		printServerInstances(w, s, setting)
		return
	}
	serving := slices.IndexFunc(s.Holders, func(h admin.Holder) bool { return h.Wanted == perigee.Warm })
	switch {
	case setting != "" && s.Policy().Max != 1:
		fmt.Fprintf(w, "it can run as several instances because of %s, so the app must %s\n", setting, condition)
	case setting == "" && serving >= 0:
		fmt.Fprintf(w, "one instance runs, on %s (placement.prefer chooses the place); two overlap during a deploy or a network partition\n", s.Holders[serving].Node)
	}
}

// printServerInstances does so in one line. setting is the result of defaults.SpreadBy.
func printServerInstances(w io.Writer, s *admin.FunctionStatus, setting string) {
	if setting != "" && s.Policy().Max != 1 {
		fmt.Fprintf(w, "it can run as several long-lived instances because of %s, so the app must keep no sessions or locks in its memory\n", setting)
		return
	}

	where := ""
	if i := slices.IndexFunc(s.Holders, func(h admin.Holder) bool { return h.Warmth == perigee.Warm && !h.Stopped }); i >= 0 {
		where = " on " + string(s.Holders[i].Node)
	}
	fmt.Fprintf(w, "it runs as one long-lived server%s; to run it near every visitor, with fresh memory for each request, set isolation = \"request\"\n", where)
}
