package monitor

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/upload"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/peercall"
)

// BackupStatus asks all running nodes for the progress of continuous backup, unless it is off.
func (mon *Monitor) BackupStatus(ctx context.Context) admin.BackupStatus {
	return mon.BackupStatusSince(ctx, time.Time{})
}

var backupProgressMethod = peercall.Method[url.Values, upload.Report]{Route: "GET /backup-progress"}

// BackupStatusSince is BackupStatus with the reports of upload.Service.ReportSince.
func (mon *Monitor) BackupStatusSince(ctx context.Context, since time.Time) admin.BackupStatus {
	own := mon.Backups.ReportSince(since)
	reports := map[perigee.NodeID]upload.Report{mon.self().ID: own}
	others := slices.DeleteFunc(slices.Clone(mon.Gossip.Members()), func(m gossip.Member) bool {
		return len(own) == 0 || m.ID == mon.self().ID || !feature.Supports(m.Peer, feature.Base)
	})
	ask := func(ctx context.Context, p *perigee.Peer) (upload.Report, error) {
		ctx, cancel := peercall.LimitIfSuspect(ctx, p)
		defer cancel()
		query := url.Values{}
		if !since.IsZero() {
			query.Set("waited", fmt.Sprintf("%dms", time.Since(since).Milliseconds()))
		}
		return backupProgressMethod.Send(ctx, mon.Control(p.ID), query)
	}
	for a := range peercall.AskAll(ctx, others, ask) {
		if a.Err == nil { // the status names the functions whose nodes have not answered
			reports[a.From.ID] = a.Reply
		}
	}
	return mon.Backups.Status(reports)
}

// missingBackupHints reports data without a backup. The history knows when backup files were written.
func (mon *Monitor) missingBackupHints(continuous admin.BackupStatus) []admin.Problem {
	if mon.Simulated {
		return nil
	}

	v := mon.Gossip.View()
	recent := admin.HistoryQuery{Since: time.Now().Add(-diagnosis.BackupFileLifetime)}
	isBackup := func(c *admin.Change) bool { return c.Action == admin.ActionBackupCreate }
	writers := map[perigee.NodeID]perigee.NodeClaims{}
	for _, c := range mon.History.Query(recent, isBackup).Changes {
		if p := v.Observed.Nodes[perigee.NodeID(c.Target)]; p != nil {
			writers[p.ID] = p.NodeClaims
		}
	}
	return diagnosis.MissingBackupHints(v, continuous, slices.Collect(maps.Values(writers)))
}

func (mon *Monitor) localBackupProgress(_ context.Context, _ perigee.NodeClaims, q url.Values) (upload.Report, error) {
	since, err := WaitingSince(q)
	if err != nil {
		return nil, peercall.WithStatus(http.StatusBadRequest, err)
	}
	return mon.Backups.ReportSince(since), nil
}

// WaitingSince returns when the sender of a request began to wait for the backup, or zero. It sends an age, because clocks differ.
func WaitingSince(q url.Values) (time.Time, error) {
	text := q.Get("waited")
	if text == "" {
		return time.Time{}, nil
	}
	waited, err := time.ParseDuration(text)
	if err != nil || waited < 0 {
		return time.Time{}, fmt.Errorf("invalid parameter waited=%.40q: use a duration such as 1500ms", text)
	}
	return time.Now().Add(-waited), nil
}
