package monitor

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/ops/offsite/upload"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
)

// BackupStatus asks all running nodes for the progress of continuous backup, unless it is off.
func (mon *Monitor) BackupStatus(ctx context.Context) admin.BackupStatus {
	var mu sync.Mutex // guards reports
	own := mon.Backups.Report()
	reports := map[perigee.NodeID]upload.Report{mon.self().ID: own}
	// The status names the functions whose nodes have not answered.
	_ = control.AskAll(ctx, mon.Gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		if len(own) == 0 || p.ID == mon.self().ID || !feature.Supports(p, feature.ContinuousBackup) {
			return nil
		}
		ctx, cancel := LimitIfSuspect(ctx, p)
		defer cancel()
		b, err := control.Fetch(ctx, mon.Control(p.ID), "/backup-progress")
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

// ServeBackupProgress handles GET /backup-progress from another node.
func (mon *Monitor) ServeBackupProgress(w http.ResponseWriter, _ *http.Request) {
	control.WriteJSON(w, http.StatusOK, mon.Backups.Report())
}
