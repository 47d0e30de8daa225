package gossip

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Backup is a destination of continuous backup.
type Backup struct {
	Service   string
	Region    perigee.Region
	Retention time.Duration
	Interval  time.Duration // the time between two uploads of a function's changes
	Since     time.Time     // the time of the record that enabled or disabled it
	Off       bool          // the destination is disabled, and Retention is its last period
	// Former is set if the record predates a restore. It then has no effect, because the original cluster may still run.
	Former bool
	// Secrets is set if the destination also gets secret values and imported certificates.
	Secrets bool

	PruneFrom time.Time // nothing expires before this time
	Resolves  int       // the highest history over which an operator has chosen this cluster's data, or 0
}

// Backups returns the present and past destinations, sorted by name. The caller must not modify the result.
func (g *Gossip) Backups() []Backup { return g.currentState.Load().backups }

// Backups is Gossip.Backups at the time of the backup.
func (p *BackupMetadata) Backups() []Backup { return p.core.state.backups }

func reduceBackups(list []*recordEntry, auth *authState) (all []Backup) {
	latest := map[string]Backup{}
	for _, e := range list {
		if b := e.body.(*record.Backup); auth.checkAuthorized(e) == nil {
			pruneFrom := cmp.Or(b.PruneFrom, e.rec.HLC.Time().Add(record.BackupGrace).Unix())
			latest[b.Service] = Backup{
				Service:   b.Service,
				Region:    b.Region,
				Secrets:   b.Secrets,
				Retention: time.Duration(cmp.Or(b.Retention, b.LastRetention)) * time.Second,
				Interval:  min(max(time.Duration(b.Interval)*time.Second, record.MinBackupInterval), record.MaxBackupInterval),
				Since:     e.rec.HLC.Time().UTC(),
				Off:       b.Retention == 0,
				Former:    e.rec.Epoch < auth.epoch,
				PruneFrom: time.Unix(pruneFrom, 0).UTC(),
				Resolves:  b.Resolves,
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(latest)) {
		all = append(all, latest[name])
	}
	return all
}

func validateBackup(b *record.Backup) error {
	if err := perigee.CheckLabel(b.Service); err != nil || b.Retention == 0 {
		return err
	}
	if b.Retention < int64(record.MinBackupRetention.Seconds()) || b.Retention > int64(record.MaxBackupRetention.Seconds()) {
		return fmt.Errorf("a retention of %d seconds is not between one hour and ten years", b.Retention)
	}
	return perigee.CheckLabel(string(b.Region))
}

// MergeRecords returns the records that a node would keep of the given ones, which may come from several nodes and in any
// order. The result is valid for OpenPast.
func MergeRecords(genesis []byte, records [][]byte, check func(*perigee.Manifest) error) ([][]byte, error) {
	core, opaque, err := coreFromRecords(genesis, records, check)
	if err != nil {
		return nil, err
	}
	if len(opaque) > 0 {
		return nil, fmt.Errorf("record %s is not valid for this cluster: it was forged, or written by a later release", record.ID(opaque[0]))
	}
	return core.verifiedRecords(), nil
}
