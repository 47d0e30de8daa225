package usage

import (
	"cmp"
	"slices"
	"time"
)

// Sums aggregates hourly usage. The zero value is empty.
type Sums struct {
	ByHour bool // group by hour as well as by key

	rows map[hourAndKey]*Counts
}

type hourAndKey struct {
	hour time.Time
	Key
}

// Span is the usage of one key in one hour, or in all aggregated hours if Hour is zero.
type Span struct {
	Hour time.Time `json:"hour,omitzero"`
	Used
}

func inTimeRange(t, from, to time.Time) bool { return !t.Before(from) && (to.IsZero() || t.Before(to)) }

func (s *Sums) add(h *Hour, from, to time.Time) {
	if !inTimeRange(h.Start, from, to) {
		return
	}
	for i := range h.Rows {
		s.Plus(&Span{h.Start, h.Rows[i]})
	}
}

// Plus adds a row of usage to the sums.
func (s *Sums) Plus(r *Span) {
	k := hourAndKey{r.Hour.UTC(), r.Key}
	if !s.ByHour {
		k.hour = time.Time{}
	}
	c := s.rows[k]
	if c == nil {
		if s.rows == nil {
			s.rows = map[hourAndKey]*Counts{}
		}
		c = &Counts{}
		s.rows[k] = c
	}
	c.Plus(&r.Counts)
}

// Rows returns the sums, sorted by hour and key.
func (s *Sums) Rows() []Span {
	out := make([]Span, 0, len(s.rows))
	for k, c := range s.rows {
		out = append(out, Span{k.hour, Used{k.Key, *c}})
	}
	slices.SortFunc(out, func(a, b Span) int { return cmp.Or(a.Hour.Compare(b.Hour), a.compare(&b.Key)) })
	return out
}
