package node

import (
	"cmp"
	"log/slog"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/node/routeprofile"
	"github.com/perigee-edge/perigee/runtime"
)

const defaultLogSize = 512 << 20

// initTraffic sets up the recording of requests, with its metrics and control routes.
func (n *Node) initTraffic(mux *http.ServeMux) {
	n.archive = traffic.NewArchive(traffic.ArchiveConfig{
		Dir:        n.cfg.Dir.Path("logs"),
		MaxBytes:   cmp.Or(n.cfg.LogSize, defaultLogSize),
		Self:       n.Claims(),
		View:       n.View,
		Clock:      n.gossip.ClusterTime(),
		Room:       n.roomForLogs,
		HandedOver: n.handedOver.Load,
		Logger:     n.log,
	})
	n.logBuffer.Archive.Store(n.archive)

	recorder := traffic.NewRecorder()
	recorder.Archive = n.archive
	n.recorder = recorder
	n.observeRequest = recorder.Observe
	n.metricsRegistry.MustRegister(recorder.Collector(n.Claims().Region))
	n.traffic = traffic.New(traffic.Config{
		Self:      n.Claims(),
		Recorder:  recorder,
		Dir:       n.cfg.Dir.Path("traffic"),
		View:      n.View,
		Members:   n.gossip.Members,
		Control:   n.meshLink.Control,
		KeyOf:     access.CallerKey,
		Access:    n.access.ForTraffic,
		Upgrading: n.upgrade.overlapsPredecessor,
		Logger:    n.log,
		Clock:     n.gossip.ClusterTime(),

		ForgetLines: n.logBuffer.Forget,
	})
	n.traffic.Handle(mux)
}

// keepLine receives the output of all guests.
func (n *Node) keepLine(l runtime.Line) {
	l = n.logBuffer.Keep(l)
	if l.Level >= slog.LevelWarn {
		line := traffic.Line{Time: l.Time, Function: l.Function, Request: l.Request, Text: l.Text, Within: l.Within}
		n.recorder.ObserveErrorLine(line)
	}
}

// initRouteProfiles sets up the measurement of each route's round trips.
func (n *Node) initRouteProfiles(mux *http.ServeMux) {
	n.routeProfiles = routeprofile.New(routeprofile.Config{
		Self:    n.ID(),
		View:    n.View,
		Control: n.meshLink.Control,
		RTT:     n.meshLink.RTT,
		Connect: n.egress.ConnectLatency,
		File:    n.cfg.Dir.Path("routes.json"),
		Logger:  n.log,

		AdvanceReplica: n.plans.LoadedInAdvance,
		HasPublicFile:  func(rev perigee.RevisionID, path string) bool { return n.replicator.HasPublicFile(rev, path) },
	})
	n.routeProfiles.Handle(mux)
	n.plans.Profile = n.routeProfiles.Profile
}
