package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/storage/group"
)

// An idle function uploads nothing, so its backup looks like one that has stopped. This file tells the two apart.

// usualLag is how far a working backup may be behind.
const usualLag = 5 * time.Second

// CheckCurrent returns an error if a continuous backup has ended, unless a time was chosen.
func (s *Source) CheckCurrent() error {
	if why := s.describeEnd(); why != "" && s.at.IsZero() {
		return fmt.Errorf("the backup is outdated: %s: check `perigee backup status`, or name a past time with --at", why)
	}
	return nil
}

// describeEnd returns "" unless a continuous backup has ended before the chosen time.
func (s *Source) describeEnd() string {
	switch {
	case s.Offsite == nil:
	case !s.Backup.Disabled.IsZero():
		return fmt.Sprintf("%s was switched off at %s, and lacks later changes", s.Path, formatTime(s.Backup.Disabled))
	case cmp.Or(s.at, time.Now()).Sub(s.CreatedAt) > 2*backup.Heartbeat:
		return fmt.Sprintf("the nodes stopped writing to %s within an hour after %s", s.Path, formatTime(s.CreatedAt))
	}
	return ""
}

// Warnings says why a continuous backup may lack recent changes of one function, or of any if function is "".
func (s *Source) Warnings(function string) (list []string) {
	if why := s.describeEnd(); why != "" {
		list = append(list, why)
	}
	for _, name := range s.Backup.Stranded {
		if function == "" || function == group.KeyNamed(name).Function {
			list = append(list, fmt.Sprintf("%s has only outdated state of %s, whose hard rules now exclude it: use an allowed destination, or --at with a time before the rules changed", s.Path, name))
		}
	}
	return list
}

// Lags returns the results of CheckLag for all groups.
func (s *Source) Lags(ctx context.Context) (list []error) {
	for _, fn := range s.Backup.Desired().ByName() {
		for _, name := range s.savedGroups(fn.Name) {
			if err := s.CheckLag(ctx, name); err != nil {
				list = append(list, err)
			}
		}
	}
	return list
}

// savedGroups returns the groups of a function whose state is in the backup.
func (s *Source) savedGroups(function string) []string {
	return slices.DeleteFunc(append([]string{function}, s.Backup.Cells(function)...), func(name string) bool { return !s.Backup.HasState(name) })
}

// CheckLag returns an error if the backup itself shows that the uploads of a group have not reached the chosen time. The newest
// records decide, because uploads catch up after an outage.
func (s *Source) CheckLag(ctx context.Context, name string) error {
	newest := s.Backup
	if i := slices.IndexFunc(s.Later, func(b *join.Backup) bool { return b.Epoch == s.Backup.Epoch }); i >= 0 {
		newest = s.Later[i]
	}
	lag, behind := newest.Lag(name)
	if !behind {
		return nil
	}
	end, err := s.Offsite.GroupEnd(ctx, name)
	if err != nil {
		return err
	}
	end = clustertime.Later(end, lag.Since.Add(-usualLag))
	if !s.at.IsZero() && !s.at.After(end) {
		return nil
	}
	return s.errBehind(name, lag.Cause, end)
}

func (s *Source) errBehind(name, cause string, end time.Time) error {
	return fmt.Errorf("%s may lack changes of %s (%s): the last good time is %s", s.Path, name, cause, formatTime(end))
}

// CheckCoverage returns an error if a continuous backup may lack changes of a function from before the chosen time. The status
// is that of the running cluster.
func (s *Source) CheckCoverage(ctx context.Context, function string, withCells bool, status admin.BackupStatus) error {
	err := s.checkGroupCoverage(ctx, function, status)
	for _, name := range s.Backup.Cells(function) {
		if withCells && s.Backup.HasState(name) {
			err = errors.Join(err, s.checkGroupCoverage(ctx, name, status))
		}
	}
	return err
}

func (s *Source) checkGroupCoverage(ctx context.Context, function string, status admin.BackupStatus) error {
	at, cause := cmp.Or(s.at, time.Now()), "the cluster no longer uploads it there"
	p, uploading := progressOf(status, &s.Offsite.Cluster, function)
	if uploading {
		lag, allowed := time.Duration(p.Lag), time.Since(at)+usualLag
		if s.at.IsZero() { // the newest backup of a busy function is always this old
			allowed += time.Duration(status.Intervals[s.Offsite.Cluster.Service])
		}
		if p.Error == "" && lag <= allowed {
			return nil
		}
		cause = cmp.Or(p.Error, fmt.Sprintf("its upload is %v behind", lag.Round(time.Second)))
	}
	end, err := s.Offsite.GroupEnd(ctx, function)
	if err != nil {
		return err
	}
	// The records have the removal or the rule that ended the uploads, so they are enough for any time that they reach.
	if records := s.recordsEnd(); (!uploading || end.IsZero()) && records.After(end) {
		end = records
	}
	if !at.After(end) {
		return nil
	}
	return s.errBehind(function, cause, end)
}

// progressOf returns false unless the cluster backs up a function to the directory that c was read from.
func progressOf(status admin.BackupStatus, c *backup.Cluster, function string) (admin.BackupProgress, bool) {
	for _, d := range status.Destinations {
		for _, f := range d.Parts() {
			if d.Service == c.Service && f.Function == function {
				return f.BackupProgress, f.Excluded == "" && status.Fingerprint == backup.Fingerprint(record.ID(c.Genesis))
			}
		}
	}
	return admin.BackupProgress{}, false
}

// recordsEnd returns the time of the last upload of records in the Source's epoch.
func (s *Source) recordsEnd() time.Time {
	for _, b := range s.Later {
		switch {
		case b.Epoch != s.Backup.Epoch:
		case b.Disabled.IsZero():
			return b.Made
		default:
			return b.Disabled.Add(-time.Millisecond)
		}
	}
	return s.CreatedAt
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }
