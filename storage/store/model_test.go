package store

import (
	"cmp"
	"maps"
	"math/big"
	"slices"
	"strings"
	"time"
)

// model is a slow and obvious implementation of Commands. It stores no counters or flags, and derives everything from a
// list of entries. It assumes that one sweep deletes all that has expired.
type model struct {
	buckets map[string]modelBucket
	primary string
	chooser string
	results map[RequestID]Result
}

type modelBucket struct {
	limits           Limits
	created, removed time.Time
	next             uint64
	entries          []modelEntry // in write order
}

type modelEntry struct {
	Entry
	expires time.Time // zero = never
}

const modelNumber = 3 // Settings.Number

func (m *model) apply(c *Command) Result {
	now := time.UnixMilli(c.Time).UTC()
	if result, ok := m.results[c.ID]; ok {
		return result
	}
	if now.Sub(c.ID.time()) > RequestLifetime {
		return Result{Failure: RequestExpired}
	}
	before, result := *m, Result{}
	m.buckets = maps.Clone(m.buckets) // the entries are never modified in place
	results, last := make([]OpResult, len(c.Ops)), -1
	for _, checks := range []bool{true, false} {
		for i, op := range c.Ops {
			if (op.Kind == OpCheck) != checks || result.Failure != Succeeded {
				continue
			}
			r, failure := m.applyOp(op, now)
			if failure != Succeeded {
				result = Result{failure, i, []OpResult{r}}
			} else if op.Kind == OpPut || op.Kind == OpDelete || op.Kind == OpAdd {
				results[i], last = r, i
			}
		}
	}
	if result.Failure == Succeeded && last >= 0 {
		result.Ops = results[:last+1]
	} else if result.Failure != Succeeded && len(c.Ops) > 1 {
		*m = before
	}
	m.results[c.ID] = result
	return result
}

func (m *model) applyOp(op Op, now time.Time) (r OpResult, failure Failure) {
	switch op.Kind {
	case OpSetPrimary:
		if len(op.IfMatch) > 0 && !slices.Contains(op.IfMatch, m.chooser) {
			return r, ConditionFailed
		}
		m.primary, m.chooser = op.Key, string([]rune(op.Type)) // settings are stored as JSON, which is valid UTF-8
		return r, failure
	case OpSweep:
		for name := range m.buckets {
			m.deleteAged(name, now)
		}
		m.deleteExpired(now)
		return r, failure
	case OpDrop:
		delete(m.buckets, op.Bucket)
		return r, failure
	}
	if _, ok := m.buckets[op.Bucket]; !ok {
		m.buckets[op.Bucket] = modelBucket{limits: op.Limits, created: now, next: 1}
	}
	if op.Kind == OpConfigure && op.Limits.Age != m.buckets[op.Bucket].limits.Age {
		m.deleteAged(op.Bucket, now)
	}
	b := m.buckets[op.Bucket]
	switch op.Kind {
	case OpConfigure:
		b.limits, b.removed = op.Limits, time.Time{}
	case OpRetire:
		b.removed = now
	default:
		return m.applyToKey(op, now)
	}
	m.buckets[op.Bucket] = b
	return r, failure
}

func (m *model) applyToKey(op Op, now time.Time) (r OpResult, failure Failure) {
	b := m.buckets[op.Bucket]
	latest, live := b.latest(op.Key), b.hasValue(op.Key, now)
	tombstoneAge := cmp.Or(b.limits.TombstoneAge, 7*24*time.Hour)
	if op.Kind == OpInsert && (live || (latest.Removed && latest.Type == "" && now.Before(latest.Time.Add(tombstoneAge)))) {
		return r, failure
	}
	matches := func(tags []string) bool {
		return live && (slices.Contains(tags, "*") || slices.Contains(tags, latest.Version.ETag()))
	}
	if (op.IfMatch != nil && !matches(op.IfMatch)) || matches(op.IfNoneMatch) {
		if live {
			r = OpResult{Version: latest.Version, Time: latest.Time.UnixMilli()}
		}
		return r, ConditionFailed
	}
	if op.Kind == OpCheck || (op.Kind == OpDelete && !live) {
		return r, failure
	}
	e := modelEntry{Entry: Entry{Key: op.Key, Type: op.Type, Value: op.Value, Quiet: op.Quiet, Time: now, Position: b.next}}
	if op.Kind == OpAdd {
		sum := big.NewInt(op.Delta)
		if live {
			old, ok := new(big.Int).SetString(string(latest.Value), 10)
			if !ok {
				return r, NotInteger
			}
			if !sum.Add(sum, old).IsInt64() {
				return r, Overflow
			}
			if !latest.expires.IsZero() {
				e.Type = latest.Type
			}
		}
		e.Value, r.Number = []byte(sum.String()), sum.Int64()
	}
	e.Size, e.Version = len(e.Value), Version{Number: modelNumber, Seq: b.next}
	if e.Removed = op.Kind == OpDelete || op.Kind == OpTombstone; e.Removed {
		e.expires = now.Add(tombstoneAge)
	} else if at, ok := Expiry(e.Type); ok {
		e.expires = at
	}
	for {
		b = m.buckets[op.Bucket]
		after := b.with(e)
		if b.limits.Size == 0 || after.bytes() <= max(b.limits.Size, b.bytes()) {
			m.buckets[op.Bucket], r.Version = after, e.Version
			return r, Succeeded
		}
		if !m.reclaim(op.Bucket, now) {
			return OpResult{Number: b.limits.Size}, BucketFull
		}
	}
}

func (b modelBucket) with(e modelEntry) modelBucket {
	excess := len(b.history(e.Key)) - max(0, b.limits.History)
	b.entries = append(slices.DeleteFunc(slices.Clone(b.entries), func(old modelEntry) bool {
		if old.Key == e.Key {
			excess--
		}
		return old.Key == e.Key && excess >= 0
	}), e)
	b.next++
	return b
}

func (b modelBucket) history(key string) (list []modelEntry) {
	for _, e := range b.entries {
		if e.Key == key {
			list = append(list, e)
		}
	}
	return list
}

// latest returns a zero entry if the key has none.
func (b modelBucket) latest(key string) modelEntry {
	for _, e := range slices.Backward(b.entries) {
		if e.Key == key {
			return e
		}
	}
	return modelEntry{}
}

func (b modelBucket) isAged(e modelEntry, now time.Time) bool {
	return b.limits.Age > 0 && now.After(e.Time.Add(b.limits.Age))
}

func (e modelEntry) isExpired(now time.Time) bool {
	return !e.expires.IsZero() && !e.expires.After(now)
}

func (b modelBucket) hasValue(key string, now time.Time) bool {
	e := b.latest(key)
	return e.Position > 0 && !e.Removed && !b.isAged(e, now) && !e.isExpired(now)
}

func (b modelBucket) bytes() (n int64) {
	for _, e := range b.entries {
		if !e.Removed {
			n += int64(entryOverhead + len(e.Key) + len(e.Type) + len(e.Value))
		}
	}
	return n
}

// counts includes expired values until they are swept.
func (b modelBucket) counts() (byPrefix map[string]int, total int) {
	byPrefix = map[string]int{}
	for _, e := range b.entries {
		if !e.Removed && b.latest(e.Key).Position == e.Position {
			if total++; b.limits.Counted {
				byPrefix[strings.Split(e.Key, "/")[0]]++
			}
		}
	}
	return byPrefix, total
}

// remove deletes some entries of a bucket, and reports whether there were any.
func (m *model) remove(name string, selected func(modelBucket, modelEntry) bool) bool {
	before := m.buckets[name]
	after := before
	after.entries = slices.DeleteFunc(slices.Clone(before.entries), func(e modelEntry) bool { return selected(before, e) })
	m.buckets[name] = after
	return len(after.entries) < len(before.entries)
}

func (m *model) deleteAged(name string, now time.Time) bool {
	return m.remove(name, func(b modelBucket, e modelEntry) bool { return b.isAged(e, now) })
}

func (m *model) deleteExpired(now time.Time) (deleted bool) {
	for name := range m.buckets {
		deleted = m.remove(name, func(b modelBucket, e modelEntry) bool { return b.latest(e.Key).isExpired(now) }) || deleted
	}
	return deleted
}

func (m *model) reclaim(name string, now time.Time) bool {
	if aged, expired := m.deleteAged(name, now), m.deleteExpired(now); aged || expired {
		return true
	}
	found := false
	return m.remove(name, func(b modelBucket, e modelEntry) bool {
		if found {
			return false
		}
		found = slices.ContainsFunc(b.history(e.Key), func(later modelEntry) bool { return later.Removed && later.Position > e.Position })
		return found
	})
}

// nextSweep ignores dropped buckets.
func (m *model) nextSweep() (next time.Time) {
	consider := func(at time.Time) {
		if !at.IsZero() && (next.IsZero() || at.Before(next)) {
			next = at
		}
	}
	for _, b := range m.buckets {
		for _, e := range b.entries {
			if consider(b.latest(e.Key).expires); b.limits.Age > 0 {
				consider(e.Time.Add(b.limits.Age + time.Millisecond))
			}
		}
	}
	return next
}
