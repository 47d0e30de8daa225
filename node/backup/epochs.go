package backup

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
)

// Each restore starts an epoch with its own directory. An epoch replaces another if that has written nothing since it was
// restored, or since an operator's choice. Otherwise the two are rivals, as production and a drill are. Readers and running
// nodes apply the same rule.

// Epoch describes another epoch of the cluster at the destination.
type Epoch struct {
	Number      uint32
	Fingerprint string
	Began, End  time.Time // End is the time of its last write
}

func (s *Site) describe(end time.Time) Epoch {
	return Epoch{s.epoch.Number, Fingerprint(s.epoch.ID), s.began(), end}
}

func (s *Site) began() time.Time {
	genesis, _ := record.DecodeTrusted(s.epoch.Raw) // NewSite has verified it
	return genesis.HLC.Time().UTC()
}

// Choose records that an operator has preferred this epoch to everything that others wrote until a time.
func (s *Site) Choose(ctx context.Context, at time.Time) error {
	return s.ensure(ctx, s.dir+choicesDir+strconv.FormatInt(at.UnixMilli(), 10), []byte("chosen\n"))
}

// replaces reports whether this epoch has taken the place of another, whose last write was at end.
func (s *Site) replaces(ctx context.Context, other *Site, end time.Time) (bool, error) {
	lineage, err := lineageOf(s.bucket, s.epoch.Raw)
	if err != nil || s.epoch.Genesis.Cluster != other.epoch.Genesis.Cluster {
		return false, err
	}
	var left time.Time // when the lineage left site; later choices were not inherited
	for _, site := range lineage {
		if site.dir == other.dir {
			return !end.After(left), nil
		}
		choices, err := s.bucket.List(ctx, site.dir+choicesDir, "", 0)
		if err != nil {
			return false, err
		}
		for _, c := range choices {
			millis, err := strconv.ParseInt(c.Name, 10, 64)
			if at := time.UnixMilli(millis); err == nil && !end.After(at) && (left.IsZero() || at.Before(left)) {
				return true, nil
			}
		}
		left = site.began()
	}
	return false, nil
}

// Rivals returns the other epochs of the cluster that have writes which this one lacks.
func (s *Site) Rivals(ctx context.Context) (rivals []Epoch, err error) {
	names, err := subdirectories(ctx, s.bucket, rootDir)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		dir := rootDir + name + "/"
		if dir == s.dir || !strings.HasPrefix(name, string(s.epoch.Genesis.Cluster)+"-") {
			continue
		}
		other, err := openSite(ctx, s.bucket, dir)
		if err != nil && asDamage(err) == nil {
			return nil, err
		} else if other == nil {
			continue
		}
		end, err := s.lastWriteOf(ctx, other)
		if err != nil {
			return nil, err
		}
		replaced, err := s.replaces(ctx, other, end)
		if err != nil {
			return nil, err
		}
		if !replaced && !end.IsZero() {
			rivals = append(rivals, other.describe(end))
		}
	}
	return rivals, nil
}

// MissedEpochs returns the epochs whose writes the Reader lacks, although they began before its time. The one with the
// newest write comes first. running is the genesis record of the cluster that is restored into, or nil. That cluster has
// the writes of its own epoch.
func (r *Reader) MissedEpochs(ctx context.Context, running []byte) ([]Epoch, error) {
	rivals, err := r.site.Rivals(ctx)
	rivals = slices.DeleteFunc(rivals, func(e Epoch) bool {
		isRunning := running != nil && e.Fingerprint == Fingerprint(record.ID(running))
		return isRunning || (!r.at.IsZero() && e.Began.After(r.at))
	})
	slices.SortFunc(rivals, func(a, b Epoch) int { return b.End.Compare(a.End) })
	return rivals, err
}

// epochState identifies the contents of an epoch whose nodes have stopped.
type epochState struct {
	dir        string
	recordsEnd int64
}

// lastWriteOf returns the time of the newest segment of an epoch. The streams of its nodes are not enough, because they can be
// silent for a Heartbeat while state changes.
func (s *Site) lastWriteOf(ctx context.Context, other *Site) (time.Time, error) {
	forks, err := other.Forks(ctx)
	if err != nil {
		return time.Time{}, err
	}
	records, err := other.endOf(ctx, nodesDir, forks)
	if err != nil {
		return time.Time{}, err
	}
	key := epochState{other.dir, records.UnixMilli()}
	if known, ok := s.ends.Load(key); ok {
		return known.(time.Time), nil
	}
	end, err := other.endOf(ctx, groupsDir, forks)
	end = clustertime.Later(end, records)
	if err == nil && time.Since(end) > mergeWindow {
		s.ends.Store(key, end)
	}
	return end, err
}

// endOf returns the time of the newest segment in nodesDir or groupsDir, in any history.
func (s *Site) endOf(ctx context.Context, dir string, forks Forks) (last time.Time, err error) {
	streams, err := s.streams(ctx, dir, forks)
	if err != nil {
		return last, err
	}
	ends := newReadAhead(ctx, int64(len(streams)), segmentsAhead, func(ctx context.Context, i int64) (time.Time, error) { return streams[i].end(ctx) })
	defer ends.Close()
	for range streams {
		end, err := ends.next()
		if err != nil {
			return last, err
		}
		last = clustertime.Later(last, end)
	}
	return last, nil
}

// streams lists the first history of nodesDir or groupsDir, and adds those of the forks that belong there.
func (s *Site) streams(ctx context.Context, dir string, forks Forks) (list []Stream, err error) {
	names, err := subdirectories(ctx, s.bucket, s.dir+dir)
	for _, name := range names {
		list = append(list, s.stream(dir+name, FirstHistory))
	}
	for _, f := range forks {
		if strings.HasPrefix(f.Stream.name, dir) {
			list = append(list, f.Stream)
		}
	}
	return list, err
}

// EarlierGroup returns the latest epoch before the Reader's that has a copy of a group, or nil. End is that of the group.
func (r *Reader) EarlierGroup(ctx context.Context, name string) (*Epoch, error) {
	return r.findEarlier(func(s *Site) (time.Time, error) { return s.Group(name).end(ctx) })
}

// EarlierFile is like EarlierGroup for a file.
func (r *Reader) EarlierFile(ctx context.Context, d perigee.Digest) (*Epoch, error) {
	return r.findEarlier(func(s *Site) (time.Time, error) {
		files, err := s.Files(ctx)
		for _, edition := range files[d] {
			if has, err := s.HasFile(ctx, d, edition); has {
				return s.endOf(ctx, nodesDir, nil)
			} else if err != nil && asDamage(err) == nil {
				return time.Time{}, err
			}
		}
		return time.Time{}, err
	})
}

func (r *Reader) findEarlier(endIn func(*Site) (time.Time, error)) (*Epoch, error) {
	earlier, err := lineageOf(r.site.bucket, r.site.epoch.Genesis.PreviousGenesis)
	for _, s := range earlier {
		if end, err := endIn(s); err != nil {
			return nil, err
		} else if !end.IsZero() {
			return new(s.describe(end)), nil
		}
	}
	return nil, err
}
