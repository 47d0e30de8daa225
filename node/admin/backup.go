package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// BackupStatus describes the continuous backup of a cluster.
type BackupStatus struct {
	Fingerprint  string              `json:"fingerprint"` // identifies the cluster at a destination
	Destinations []BackupDestination `json:"destinations"`
	Uncovered    []string            `json:"uncovered,omitempty"` // the functions and cells whose rules allow no destination
	External     []string            `json:"external,omitempty"`  // the blob stores in S3, as FUNCTION/STORE; no backup has their objects
	Suspended    []string            `json:"suspended,omitempty"` // the services that were destinations until the cluster was restored
	// Retentions has the latest period of each service that is or was a destination.
	Retentions map[string]perigee.Duration `json:"retentions,omitempty"`
	// Intervals has the latest interval of the same services.
	Intervals map[string]perigee.Duration `json:"intervals,omitzero"`
	// PruneFrom has, for the same services, the time before which nothing expires.
	PruneFrom map[string]time.Time `json:"prune_from,omitempty"`
	// WithSecrets lists those of the services that also get secret values and imported certificates.
	WithSecrets []string `json:"with_secrets,omitzero"`
}

// BackupDestination is an S3 service to which the cluster is backed up. Its progress is the worst of its parts.
type BackupDestination struct {
	Service   string           `json:"service"`
	Region    perigee.Region   `json:"region"`
	Retention perigee.Duration `json:"retention"`
	Enabled   time.Time        `json:"enabled"`
	BackupProgress
	Records   BackupProgress   `json:"records"`
	Functions []BackupFunction `json:"functions,omitempty"`
	Forks     []BackupFork     `json:"forks,omitempty"`

	Interval perigee.Duration `json:"interval,omitempty"` // the time between two uploads of a function's changes
	// RequestsPerMonth extrapolates the S3 requests of up to a day. It is nil for two minutes after a node has started.
	RequestsPerMonth *int64 `json:"requests_per_month,omitempty"`
	// Unconfigured lists the nodes that lack the service, and could become the primary of a function that needs it.
	Unconfigured []perigee.NodeID `json:"unconfigured,omitempty"`
}

// BackupFork says that a destination has two histories, of which one lacks writes of the other. Either History or Fingerprint is set.
type BackupFork struct {
	History  int            `json:"history,omitempty"` // the history that Node began, because it lacked writes of history 1
	Node     perigee.NodeID `json:"node,omitempty"`
	Function string         `json:"function,omitempty"` // a function or a cell; "" for the records of Node
	// Missing has, for a fork of records, the functions that have data at the destination but are not deployed.
	Missing []string `json:"missing,omitempty"`

	Fingerprint string `json:"fingerprint,omitempty"` // identifies another epoch of the cluster
	Epoch       uint32 `json:"epoch,omitempty"`

	Began    time.Time `json:"began"`     // the start of History or Epoch
	OtherEnd time.Time `json:"other_end"` // the last known write of history 1 or Epoch
}

// Parts returns the Functions, each followed by its Cells.
func (d BackupDestination) Parts() (parts []BackupFunction) {
	for _, f := range d.Functions {
		parts = append(append(parts, f), f.Cells...)
	}
	return parts
}

// BackupFunction is the progress of a function's live code and state at one destination.
type BackupFunction struct {
	Function string `json:"function"`
	BackupProgress
	Excluded string `json:"excluded,omitempty"` // the hard rule that forbids the destination
	Stranded bool   `json:"stranded,omitempty"` // the destination has state from before that rule
	// Cells has the function's further groups, with names such as chat@3. Each has its own progress.
	Cells []BackupFunction `json:"cells,omitempty"`
}

// BackupProgress says how current a part of a backup is.
type BackupProgress struct {
	Complete bool             `json:"complete"` // the destination is known to have a full copy
	Lag      perigee.Duration `json:"lag"`      // the age of the oldest change that the destination lacks, or 0
	Error    string           `json:"error,omitempty"`

	// RestorableFrom is the time since which the last listing of the bucket found neither a gap nor damage.
	RestorableFrom time.Time `json:"restorable_from,omitzero"`
	// Checking is set in a result of CheckedBackupStatus until the bucket is known to be intact.
	Checking bool `json:"checking,omitempty"`
}

// IsSaved reports whether a restore would have all changes from before a wait, given a result of CheckedBackupStatus.
func (p BackupProgress) IsSaved(waited time.Duration) bool {
	const unnoticed = 2 * time.Second // a node may take this long to start counting the age of a change
	return p.Complete && !p.Checking && time.Duration(p.Lag) <= max(0, waited-unnoticed)
}

// BackupOptions are the settings of a destination.
type BackupOptions struct {
	// Secrets includes secret values and imported certificates. nil keeps the previous choice, and includes them at a new
	// destination if all nodes can.
	Secrets *bool

	Retention time.Duration
	Interval  time.Duration // whole seconds, up to a minute; 0 keeps the previous one
}

// BackupService is an S3 service that has passed the check for continuous backup.
type BackupService struct {
	Region  perigee.Region `json:"region"`
	Genesis perigee.Digest `json:"genesis"`
}

// BackupStatus asks all running nodes for the progress of continuous backup.
func (c *Client) BackupStatus(ctx context.Context) (BackupStatus, error) {
	return c.get[BackupStatus](ctx, "/v1/backup/status")
}

// CheckedBackupStatus is BackupStatus for a caller that polls until the backup IsSaved, and has done so for some time. The nodes
// upload their changes without regard to the interval, and list the bucket once.
func (c *Client) CheckedBackupStatus(ctx context.Context, waited time.Duration) (BackupStatus, error) {
	return c.get[BackupStatus](ctx, fmt.Sprintf("/v1/backup/status?waited=%dms", waited.Milliseconds()))
}

// ConfigureBackup checks an S3 service of the node, and starts to back up the cluster to it with new full copies. After a
// change to a shorter retention period, nothing expires for a day.
func (p *UserClient) ConfigureBackup(ctx context.Context, service string, o BackupOptions) (Ack, error) {
	if o.Interval < 0 || o.Interval > record.MaxBackupInterval || o.Interval%time.Second != 0 {
		return Ack{}, fmt.Errorf("invalid interval %v: use whole seconds from 1s to 1m", o.Interval)
	}
	return p.enableBackup(ctx, service, o, 0)
}

// ResolveBackup chooses the data of this cluster over the Forks of a destination, and starts new full copies.
func (p *UserClient) ResolveBackup(ctx context.Context, d BackupDestination) (Ack, error) {
	highest := 1
	for _, f := range d.Forks {
		highest = max(highest, f.History)
	}
	return p.enableBackup(ctx, d.Service, BackupOptions{Retention: time.Duration(d.Retention)}, highest)
}

func (p *UserClient) enableBackup(ctx context.Context, service string, o BackupOptions, resolves int) (Ack, error) {
	checked, err := p.post[BackupService](ctx, "/v1/backup/check/"+url.PathEscape(service), nil)
	if err != nil {
		return Ack{}, err
	}
	s, err := p.BackupStatus(ctx)
	if err != nil {
		return Ack{}, err
	}
	b := &record.Backup{
		Service:   service,
		Region:    checked.Region,
		Retention: max(1, int64(o.Retention.Seconds())), // 0 would switch the backup off instead of being refused
		Interval:  int64(cmp.Or(o.Interval, time.Duration(s.Intervals[service])) / time.Second),
		Resolves:  resolves,
		Genesis:   checked.Genesis,
		Secrets:   s.includesSecrets(service, o.Secrets),
	}
	if o.Retention >= time.Duration(s.Retentions[service]) { // a delay that is running continues, and no new one begins
		b.PruneFrom = max(1, s.PruneFrom[service].Unix())
	}
	return p.signAndSubmit(ctx, nil, b)
}

// includesSecrets applies BackupOptions.Secrets.
func (s BackupStatus) includesSecrets(service string, choice *bool) bool {
	if choice != nil {
		return *choice
	}
	_, existed := s.Retentions[service]
	return !existed || slices.Contains(s.WithSecrets, service)
}

// DisableBackup stops the uploads to an S3 service, and the deletions there. It records the present retention period.
func (p *UserClient) DisableBackup(ctx context.Context, service string, retention time.Duration) (Ack, error) {
	s, err := p.Status(ctx)
	if err != nil {
		return Ack{}, err
	}
	backups, err := p.BackupStatus(ctx)
	if err != nil {
		return Ack{}, err
	}
	return p.signAndSubmit(ctx, nil, &record.Backup{
		Service:       service,
		LastRetention: int64(retention / time.Second),
		Interval:      int64(time.Duration(backups.Intervals[service]) / time.Second),
		Genesis:       s.Genesis,
		Secrets:       slices.Contains(backups.WithSecrets, service),
	})
}
