package restore

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/join"
)

// Destination is a bucket with a continuous backup.
type Destination struct {
	Name   string // its name for messages
	Bucket backup.Bucket
	// Keys are operator keys. Each part of a backup is encrypted to the keys that were valid when it was written.
	Keys []ed25519.PrivateKey
}

// Open reads the records as of the time in o, and the newest ones of all histories. It ignores o.Key.
func (d Destination) Open(ctx context.Context, o backup.Options) (*Source, error) {
	r, b, err := d.read(ctx, o)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", d.Name, err)
	}
	if !o.At.IsZero() && !b.Disabled.IsZero() {
		return nil, fmt.Errorf("%s was switched off as of %s: the last good time is %s", d.Name, formatTime(o.At), formatTime(b.Disabled.Add(-time.Millisecond)))
	}
	s := &Source{Path: d.Name, CreatedAt: b.Made, Backup: b, Offsite: r, at: o.At}
	s.noteBypassed(r.Cluster.Damaged)
	if o.At.IsZero() && o.History == 0 {
		return s, nil
	}
	// The cluster may have been restored since. If no single later epoch can be trusted, only this one counts.
	o.At, o.History = time.Time{}, backup.AllHistories
	if latest, newest, err := d.read(ctx, o); err == nil && newest.Cluster == b.Cluster {
		s.Later = append(s.Later, newest)
		s.LaterErr = d.readLastRules(ctx, s, latest, newest)
		if newest.Epoch == b.Epoch {
			return s, nil
		}
	}
	_, last, err := d.read(ctx, backup.Options{Genesis: r.Cluster.Genesis, History: backup.AllHistories})
	s.LaterErr = errors.Join(s.LaterErr, err)
	if damage, ok := errors.AsType[*backup.DamageError](err); ok && !damage.LastGood.IsZero() {
		_, last, err = d.read(ctx, backup.Options{
			Genesis: r.Cluster.Genesis,
			At:      damage.LastGood,
			History: backup.AllHistories,
		})
	}
	if err == nil {
		s.Later = append(s.Later, last)
	}
	return s, nil
}

// readLastRules adds the records from just before each later removal of a function to s.Later. The newest records lack the
// hard rules that such a function had by then. Previews are left out, because there can be many.
func (d Destination) readLastRules(ctx context.Context, s *Source, latest *backup.Reader, newest *join.Backup) error {
	var removals []time.Time
	for _, raw := range latest.Cluster.Records {
		rec, err := record.DecodeTrusted(raw)
		if err != nil || rec.Kind != record.KindPointer || !rec.HLC.Time().After(s.at) {
			continue
		}
		payload, err := rec.Open()
		if err != nil {
			return err
		}
		p := payload.(*record.Pointer)
		fn, removed := s.Backup.Desired().Functions[p.Function], p.Revision.IsZero() && newest.Desired().Functions[p.Function] == nil
		if removed && fn != nil && !fn.Live.Manifest.Environment.IsPreview() {
			removals = append(removals, rec.HLC.Time())
		}
	}
	slices.SortFunc(removals, time.Time.Compare)
	for _, at := range slices.Backward(removals) {
		_, before, err := d.read(ctx, backup.Options{
			Genesis: latest.Cluster.Genesis,
			At:      at.Add(-time.Millisecond),
			History: backup.AllHistories,
		})
		if err != nil {
			return err
		}
		s.Later = append(s.Later, before)
	}
	return nil
}

// read returns the result of the first key that works, or else the most telling error.
func (d Destination) read(ctx context.Context, o backup.Options) (*backup.Reader, *join.Backup, error) {
	failure := backup.ErrWrongKey
	for _, o.Key = range d.Keys {
		r, err := backup.Open(ctx, d.Bucket, o)
		if err == nil {
			b, err := join.ReadOffsite(ctx, r)
			return r, b, err
		}
		if errors.Is(failure, backup.ErrWrongKey) {
			failure = err
		}
	}
	if errors.Is(failure, backup.ErrWrongKey) {
		failure = fmt.Errorf("%w (--other-key adds a second key)", failure)
	}
	return nil, nil, failure
}

// EarlierFingerprint identifies the epoch before that of a continuous backup. It is "" if there is none.
func (s *Source) EarlierFingerprint() string {
	if s.Offsite == nil {
		return ""
	}
	epochs, err := record.OpenGenesis(s.Offsite.Cluster.Genesis)
	if err != nil || len(epochs) < 2 {
		return ""
	}
	return backup.Fingerprint(epochs[len(epochs)-2].ID)
}

// FindEarlier returns an earlier epoch at the destination that has a part which this one has never uploaded, or nil. That happens
// if a restored cluster is lost before its first copy is complete.
func (s *Source) FindEarlier(ctx context.Context, p join.Pending) (*backup.Epoch, error) {
	if s.Offsite == nil || !s.Backup.MayHoldGroup(p.Function) {
		return nil, nil
	}
	if p.Kind == "state" {
		if end, err := s.Offsite.GroupEnd(ctx, p.Function); err != nil || !end.IsZero() {
			return nil, err
		}
		return s.Offsite.EarlierGroup(ctx, p.Function)
	}
	for _, d := range join.FilesOf(s.Backup.Desired().Functions[p.Function].Live) {
		if !s.Offsite.HasFile(d) {
			return s.Offsite.EarlierFile(ctx, d)
		}
	}
	return nil, nil
}
