package adminapi

import (
	"errors"
	"net/http"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor"
)

// ContinuousBackup reports on continuous backup. A signed record switches it on and off.
type ContinuousBackup struct {
	*Member

	Monitor *monitor.Monitor
}

func (api *ContinuousBackup) serveStatus(r *http.Request) (any, error) {
	since, err := monitor.WaitingSince(r.URL.Query())
	if err != nil {
		return nil, err
	}
	return api.Monitor.BackupStatusSince(r.Context(), since), nil
}

func (api *ContinuousBackup) serveCheck(r *http.Request) (any, error) {
	if api.Monitor.Membership.Genesis.Drill {
		return nil, errors.New("this cluster is a recovery drill, which does not write to S3: to replace production, restore again without --drill")
	}
	region, err := api.Monitor.Backups.Check(r.Context(), r.PathValue("service"))
	return admin.BackupService{Region: region, Genesis: api.Monitor.Membership.GenesisDigest}, err
}
