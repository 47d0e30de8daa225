package diagnosis

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// BackupFileLifetime is how long a backup file counts as a backup. It leaves a weekly job a day to spare.
const BackupFileLifetime = 8 * 24 * time.Hour

// MissingBackupHints names the functions whose stores have no backup. fileWriters are the nodes that have written a
// backup file within BackupFileLifetime.
func MissingBackupHints(v *perigee.View, continuous admin.BackupStatus, fileWriters []perigee.NodeClaims) []admin.Problem {
	if len(continuous.Destinations) > 0 || len(continuous.Suspended) > 0 { // BackupProblems reports the gaps
		return nil
	}

	var names []string
	for _, fn := range v.Desired.ByName() {
		hasStores := manifest.AnyStore(&fn.Live.Manifest, func(s manifest.Store) bool { return s.IsOwn() && s.External == "" })
		if !hasStores || EnvironmentName(fn) != productionEnvironment {
			continue
		}

		// A file has only the data that its node may hold.
		if !slices.ContainsFunc(fileWriters, func(n perigee.NodeClaims) bool { return group.KeyNamed(fn.Name).Allows(v, n) == nil }) {
			names = append(names, fn.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	return []admin.Problem{backupProblem(admin.ProblemBackupMissing, admin.SeverityInfo, names,
		"the data of %s has no recent backup, and continuous backup is off: run `perigee backup enable SERVICE` or `perigee backup create FILE`", Abbreviate(names))}
}
