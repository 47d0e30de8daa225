package monitor

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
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

// BackupStatusSince is BackupStatus with the reports of upload.Service.ReportSince.
func (mon *Monitor) BackupStatusSince(ctx context.Context, since time.Time) admin.BackupStatus {
	var mu sync.Mutex // guards reports
	own := mon.Backups.ReportSince(since)
	reports := map[perigee.NodeID]upload.Report{mon.self().ID: own}
	// The status names the functions whose nodes have not answered.
	_ = peercall.AskAll(ctx, mon.Gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		if len(own) == 0 || p.ID == mon.self().ID || !feature.Supports(p, feature.Base) {
			return nil
		}
		ctx, cancel := LimitIfSuspect(ctx, p)
		defer cancel()
		path := "/backup-progress"
		if !since.IsZero() {
			path += fmt.Sprintf("?waited=%dms", time.Since(since).Milliseconds())
		}
		b, err := peercall.Fetch(ctx, mon.Control(p.ID), path)
		if err != nil {
			return err
		}
		var report upload.Report
		if err := json.Unmarshal(b, &report); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		reports[p.ID] = report
		return nil
	}, func(*perigee.Peer, error) {})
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

// ServeBackupProgress handles GET /backup-progress from another node.
func (mon *Monitor) ServeBackupProgress(w http.ResponseWriter, r *http.Request) {
	since, err := WaitingSince(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	peercall.WriteJSON(w, http.StatusOK, mon.Backups.ReportSince(since))
}

// WaitingSince returns when the sender of a request began to wait for the backup, or zero. It sends an age, because clocks differ.
func WaitingSince(r *http.Request) (time.Time, error) {
	text := r.URL.Query().Get("waited")
	if text == "" {
		return time.Time{}, nil
	}
	waited, err := time.ParseDuration(text)
	if err != nil || waited < 0 {
		return time.Time{}, fmt.Errorf("invalid parameter waited=%.40q: use a duration such as 1500ms", text)
	}
	return time.Now().Add(-waited), nil
}
