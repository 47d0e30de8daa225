package upload

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/group"
)

// Report is the progress of one node, by destination. Nodes exchange it as JSON.
type Report map[string]DestinationReport

// DestinationReport is the progress of one node at one destination.
type DestinationReport struct {
	Enabled  time.Time                               `json:"enabled"`           // identifies the settings that the node has
	Records  *admin.BackupProgress                   `json:"records,omitempty"` // nil if the node does not have the service
	Desired  perigee.Digest                          `json:"desired"`           // identifies the records that the node has
	Files    map[perigee.Digest]admin.BackupProgress `json:"files"`
	Groups   map[string]admin.BackupProgress         `json:"groups"`
	Secrets  map[string]bool                         `json:"secrets,omitempty"` // the keys in the node's stream, by secretID
	Stranded []string                                `json:"stranded,omitempty"`
	External []string                                `json:"external,omitempty"` // the blob stores in S3, as FUNCTION/STORE
	Forks    []admin.BackupFork                      `json:"forks,omitempty"`

	RequestsPerMonth *int64 `json:"requests_per_month,omitempty"`
	Unconfigured     bool   `json:"unconfigured,omitempty"` // the node lacks the service, but could become a primary that needs it
}

// Report returns the progress of this node.
func (s *Service) Report() Report { return s.ReportSince(time.Time{}) }

// ReportSince is like Report for a caller that has waited for the backup since a time. It starts the pending uploads and an audit.
// Each part is Checking until an audit that began after that time has found it intact.
func (s *Service) ReportSince(since time.Time) Report {
	out, v := Report{}, s.cfg.View()
	if !since.IsZero() {
		for _, d := range s.running() {
			d.hurry()
			d.requestAudit(since)
		}
	}
	for _, d := range s.running() {
		r := DestinationReport{
			Enabled: d.settings.Since,
			Desired: v.Desired.Digest,
			Files:   d.files.report(since),
			Groups:  map[string]admin.BackupProgress{},
		}
		if _, ok := s.cfg.S3[d.settings.Service]; ok {
			r.Records = new(d.records.audit.amend(d.siteState.amend(d.records.report(), since), since))
			r.RequestsPerMonth = d.requests.perMonth()
		} else {
			r.Unconfigured = d.hasReplicas(v)
		}
		for name, u := range d.groupUploaders() {
			if s.cfg.Groups.CellReplica(v, group.KeyNamed(name)) == u.replica {
				r.Groups[name] = u.audit.amend(u.report(), since)
				r.External = append(r.External, u.externalStores(v.Desired.Functions[name])...)
			}
		}
		r.Secrets = d.records.savedSecrets()
		r.Forks = d.histories.report()
		d.mu.Lock()
		r.Stranded = d.stranded
		d.mu.Unlock()
		out[d.settings.Service] = r
	}
	return out
}

// hasReplicas reports whether this node stores any state that the destination may receive.
func (d *destination) hasReplicas(v *perigee.View) bool {
	for function := range v.Desired.Functions {
		for _, name := range groupsOf(v, function) {
			if _, ok := allows(v, name, d.settings); ok && d.cfg.Groups.CellReplica(v, group.KeyNamed(name)) != nil {
				return true
			}
		}
	}
	return false
}

// groupsBehind returns the groups of this node whose uploads fail or cannot keep up, by the same limits as `perigee status`.
func (d *destination) groupsBehind() map[string]backup.Lag {
	behind := map[string]backup.Lag{}
	for name, u := range d.groupUploaders() {
		p := u.report()
		if lag := time.Duration(p.Lag); lag > d.settings.Interval+60*d.cfg.Interval || (p.Error != "" && lag > 10*d.cfg.Interval) {
			behind[name] = backup.Lag{Since: time.Now().Add(-lag).UTC(), Cause: cmp.Or(p.Error, "its upload had not finished")}
		}
	}
	return behind
}

// externalStores includes the stores that were moved to S3 without a change of the manifest. fn may be nil.
func (u *groupUploader) externalStores(fn *perigee.Function) (names []string) {
	if fn == nil || len(fn.Live.Manifest.Blobs) == 0 {
		return nil
	}
	summary, err := u.replica.Summary()
	if err != nil {
		return nil // the replica reports its own faults
	}
	for _, b := range summary.BlobStores {
		if b.Location != "" && b.Removed.IsZero() {
			names = append(names, fn.Name+"/"+b.Name)
		}
	}
	return names
}

// Status combines the reports of the nodes that have answered.
func (s *Service) Status(reports map[perigee.NodeID]Report) admin.BackupStatus {
	v, enabled := s.cfg.View(), s.enabled()
	out := admin.BackupStatus{Fingerprint: backup.Fingerprint(record.ID(s.cfg.Genesis)), Destinations: []admin.BackupDestination{}}
	out.Retentions, out.PruneFrom = map[string]perigee.Duration{}, map[string]time.Time{}
	out.Intervals = map[string]perigee.Duration{}
	out.WithSecrets = []string{}
	for _, b := range s.cfg.Backups() {
		out.Retentions[b.Service], out.PruneFrom[b.Service] = perigee.Duration(b.Retention), b.PruneFrom
		out.Intervals[b.Service] = perigee.Duration(b.Interval)
		if b.Secrets {
			out.WithSecrets = append(out.WithSecrets, b.Service)
		}
		if b.Former && !b.Off {
			out.Suspended = append(out.Suspended, b.Service)
		}
	}
	if len(enabled) == 0 {
		return out
	}
	for _, b := range enabled {
		byNode := map[perigee.NodeID]DestinationReport{}
		for id, report := range reports {
			if r := report[b.Service]; r.Enabled.Equal(b.Since) {
				byNode[id], out.External = r, append(out.External, r.External...)
			}
		}
		out.Destinations = append(out.Destinations, destinationStatus(v, b, byNode))
	}
	for _, fn := range v.Desired.ByName() {
		out.Uncovered = append(out.Uncovered, uncoveredGroups(v, fn.Name, enabled)...)
		for name, store := range fn.Live.Manifest.Blobs {
			if store.Store != "" {
				out.External = append(out.External, fn.Name+"/"+name)
			}
		}
	}
	out.External = slices.Compact(slices.Sorted(slices.Values(out.External)))
	return out
}

// uncoveredGroups returns a function if it has no allowed destination, and otherwise those of its cells that have none.
func uncoveredGroups(v *perigee.View, function string, enabled []gossip.Backup) []string {
	names := slices.DeleteFunc(groupsOf(v, function), func(name string) bool {
		return slices.ContainsFunc(enabled, func(b gossip.Backup) bool { _, ok := allows(v, name, b); return ok })
	})
	if slices.Contains(names, function) {
		return names[:1]
	}
	return names
}

func destinationStatus(v *perigee.View, b gossip.Backup, reports map[perigee.NodeID]DestinationReport) admin.BackupDestination {
	out := admin.BackupDestination{
		Service:   b.Service,
		Region:    b.Region,
		Retention: perigee.Duration(b.Retention),
		Enabled:   b.Since,
	}
	out.Interval = perigee.Duration(b.Interval)
	var records []admin.BackupProgress
	files, stranded := map[perigee.Digest][]admin.BackupProgress{}, map[string]bool{}
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		r := reports[id]
		if r.Records != nil {
			p := *r.Records
			if r.Desired != v.Desired.Digest {
				p.Lag = max(p.Lag, perigee.Duration(time.Millisecond))
			}
			records = append(records, p)
		}
		if r.Unconfigured {
			out.Unconfigured = append(out.Unconfigured, id)
		}
		for d, p := range r.Files {
			files[d] = append(files[d], p)
		}
		out.Forks = mergeForks(out.Forks, r.Forks)
		for _, name := range r.Stranded {
			stranded[name] = true
		}
	}
	out.Records = best(records, unreported(b, b.Since, "no running node has the S3 service "+b.Service+" in its node.toml"))
	out.Records.Checking = out.Records.Checking || slices.ContainsFunc(records, isAboutToPass)
	out.BackupProgress, out.RequestsPerMonth = out.Records, totalRequests(reports)
	for _, fn := range v.Desired.ByName() {
		f := admin.BackupFunction{Function: fn.Name}
		if rule, ok := allows(v, fn.Name, b); ok {
			f.BackupProgress = worst(stateProgress(v, b, fn.Name, reports), secretProgress(v, b, fn, reports))
			for _, d := range filesOf(fn.Live) {
				f.BackupProgress = worst(f.BackupProgress, best(files[d], unreported(b, fn.Live.Created, "no running node uploads its code")))
			}
			for _, d := range keptFiles(fn) {
				f.Checking = f.Checking || slices.ContainsFunc(files[d], isAboutToPass)
			}
			if !f.RestorableFrom.IsZero() {
				f.RestorableFrom = clustertime.Later(f.RestorableFrom, out.Records.RestorableFrom)
			}
			for _, name := range groupsOf(v, fn.Name)[1:] {
				cell := admin.BackupFunction{Function: name, Stranded: stranded[name]}
				cell.Excluded, ok = allows(v, name, b)
				if ok {
					cell.BackupProgress = stateProgress(v, b, name, reports)
					out.BackupProgress = worst(out.BackupProgress, cell.BackupProgress)
				}
				f.Cells = append(f.Cells, cell)
			}
			out.BackupProgress = worst(out.BackupProgress, f.BackupProgress)
		} else {
			f.Excluded, f.Stranded = rule, stranded[fn.Name]
		}
		out.Functions = append(out.Functions, f)
	}
	return out
}

// isAboutToPass reports whether an audit or a repair is worth waiting for, although a restore can do without that part.
func isAboutToPass(p admin.BackupProgress) bool {
	return p.Checking && time.Duration(p.Lag) < 10*time.Second
}

// totalRequests returns nil unless all nodes that have the service know their rate.
func totalRequests(reports map[perigee.NodeID]DestinationReport) *int64 {
	var sum int64
	for _, r := range reports {
		if r.RequestsPerMonth != nil {
			sum += *r.RequestsPerMonth
		} else if r.Records != nil {
			return nil
		}
	}
	return &sum
}

// mergeForks adds the forks that one node knows to a list. Nodes look at different times, so the latest end counts.
func mergeForks(list, more []admin.BackupFork) []admin.BackupFork {
	for _, f := range more {
		i := slices.IndexFunc(list, func(g admin.BackupFork) bool {
			return f.History == g.History && f.Function == g.Function && f.Node == g.Node && f.Fingerprint == g.Fingerprint
		})
		if i < 0 {
			list = append(list, f)
		} else if f.OtherEnd.After(list[i].OtherEnd) {
			list[i] = f
		}
	}
	return list
}

func stateProgress(v *perigee.View, b gossip.Backup, function string, reports map[perigee.NodeID]DestinationReport) admin.BackupProgress {
	key := group.KeyNamed(function)
	h := key.LatestPrimary(v)
	switch {
	case h == nil && key.AwaitsRestore(v):
		return unreported(b, b.Since, "its state has not been restored yet")
	case h == nil:
		return admin.BackupProgress{Complete: true}
	}
	if p, ok := reports[h.Node].Groups[function]; ok {
		return p
	}
	// The primary is down or changing, which has its own problem. Nothing is written meanwhile.
	return admin.BackupProgress{Error: "its primary, " + string(h.Node) + ", does not report"}
}

// unreported returns the progress of something that nobody may have uploaded since a time.
func unreported(b gossip.Backup, since time.Time, why string) admin.BackupProgress {
	return admin.BackupProgress{Lag: perigee.Duration(max(time.Millisecond, min(time.Since(since), time.Since(b.Since)).Round(time.Millisecond))), Error: why}
}

// best returns the progress of something that any one node can upload.
func best(list []admin.BackupProgress, otherwise admin.BackupProgress) admin.BackupProgress {
	if len(list) == 0 {
		return otherwise
	}
	out := slices.MinFunc(list, func(a, b admin.BackupProgress) int { return cmp.Compare(a.Lag, b.Lag) })
	for _, p := range list {
		if !p.RestorableFrom.IsZero() && p.RestorableFrom.Before(out.RestorableFrom) {
			out.RestorableFrom = p.RestorableFrom
		}
	}
	return out
}

// worst returns the progress of two things together.
func worst(a, b admin.BackupProgress) admin.BackupProgress {
	if b.Lag > a.Lag {
		a, b = b, a
	}
	out := admin.BackupProgress{
		Complete: a.Complete && b.Complete,
		Lag:      a.Lag,
		Error:    cmp.Or(a.Error, b.Error),
		Checking: a.Checking || b.Checking,
	}
	if out.Complete {
		out.RestorableFrom = clustertime.Later(a.RestorableFrom, b.RestorableFrom)
	}
	return out
}
