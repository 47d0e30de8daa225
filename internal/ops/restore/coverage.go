package restore

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/ops/offsite"
	"github.com/perigee-edge/perigee/node/admin"
)

// An idle function uploads nothing, so its backup looks like one that has stopped. This file tells the two apart.

// usualLag is how far a working backup may be behind.
const usualLag = 5 * time.Second

// Warnings says why a continuous backup may lack recent changes of one function, or of any if function is "".
func (s *Source) Warnings(function string) (list []string) {
	switch {
	case s.Offsite == nil:
	case !s.Backup.Disabled.IsZero():
		list = append(list, fmt.Sprintf("%s was switched off at %s, and lacks later changes", s.Path, formatTime(s.Backup.Disabled)))
	case cmp.Or(s.at, time.Now()).Sub(s.CreatedAt) > 2*offsite.Heartbeat:
		list = append(list, fmt.Sprintf("the nodes stopped writing to %s within an hour after %s", s.Path, formatTime(s.CreatedAt)))
	}
	for _, name := range s.Backup.Stranded {
		if function == "" || function == name {
			list = append(list, fmt.Sprintf("%s has only outdated state of %s, whose hard rules now exclude it: use an allowed destination, or --at with a time before the rules changed", s.Path, name))
		}
	}
	return list
}

// CheckCoverage returns an error if a continuous backup may lack changes of a function from before the chosen time. The status
// is that of the running cluster.
func (s *Source) CheckCoverage(ctx context.Context, function string, status admin.BackupStatus) error {
	at, cause := cmp.Or(s.at, time.Now()), "the cluster no longer uploads it there"
	p, uploading := progressOf(status, &s.Offsite.Cluster, function)
	if uploading {
		lag := time.Duration(p.Lag)
		if p.Error == "" && lag <= time.Since(at)+usualLag {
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
	return fmt.Errorf("%s may lack changes of %s (%s): the last good time is %s", s.Path, function, cause, formatTime(end))
}

// progressOf returns false unless the cluster backs up a function to the directory that c was read from.
func progressOf(status admin.BackupStatus, c *offsite.Cluster, function string) (admin.BackupProgress, bool) {
	for _, d := range status.Destinations {
		for _, f := range d.Functions {
			if d.Service == c.Service && f.Function == function {
				return f.BackupProgress, f.Excluded == "" && status.Fingerprint == offsite.Fingerprint(record.ID(c.Genesis))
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
