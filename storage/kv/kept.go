package kv

import (
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// selects reports whether a filter is empty, or names a group or its function.
func selects(filter, name string) bool {
	return filter == "" || filter == name || filter == group.KeyNamed(name).Function
}

// The roles of a KeptStore.
const (
	KeptPrimary = "home"           // this node is the bucket's primary
	KeptCopy    = "copy"           // this node holds a replica, but is not the primary
	KeptRead    = "read replica"   // this node has a temporary copy for local reads, which has no ID and cannot be exported
	KeptPartial = "part of a copy" // an earlier release had not finished copying it
	KeptNATS    = "in NATS"        // the bucket is in the operator's external NATS cluster
	KeptAside   = "set aside"      // superseded by a promotion or a restore; it may have writes that are nowhere else
	KeptRemoved = "removed"        // no manifest declares it any more
)

// asideIDSeparator joins a bucket's label and KeptStore.Copy if the label is ambiguous. Both sides of a fork have the same labels.
const asideIDSeparator = "@"

// Kept lists this node's buckets of a function, or of all functions if function is "".
func (s *Service) Kept(function string) (list []perigee.KeptStore, err error) {
	list, err = s.KeptOfAllKinds(function)
	return slices.DeleteFunc(list, func(k perigee.KeptStore) bool { return k.Kind != "" }), err
}

// KeptOfAllKinds is like Kept, but also lists SQL databases and blob stores.
func (s *Service) KeptOfAllKinds(function string) (list []perigee.KeptStore, err error) {
	st, err := s.groups.OpenExisting()
	if st == nil {
		return nil, err
	}
	return s.withUnconverted(function, func() ([]perigee.KeptStore, error) { return s.listDatabaseBuckets(st, function) })
}

// listDatabaseBuckets lists the stores in this node's replicas, read replicas and intact set-aside copies.
func (s *Service) listDatabaseBuckets(st *group.Storage, function string) (list []perigee.KeptStore, err error) {
	if err := st.Replicas.EnsureAllOpen(func(name string) bool { return selects(function, name) }); err != nil {
		return nil, err
	}

	for _, g := range st.Replicas.Running() {
		if !selects(function, g.Name()) {
			continue
		}
		summary, err := g.Summary()
		if errors.Is(err, store.ErrDamaged) || errors.Is(err, store.ErrClosed) {
			continue // Service.Warnings reports damaged databases
		} else if err != nil {
			return nil, err
		}

		for _, k := range s.describe(g.Name(), summary, g.Status().Settings) {
			switch {
			case !g.Reads():
				k.Role, k.Whole, k.Until = KeptCopy, g.Confirmed(), time.Time{}
			case !k.Until.IsZero():
				k.Role, k.Since = KeptRemoved, k.Until.Add(-removedBucketRetention)
			}
			list = append(list, k)
		}
	}

	for name, r := range s.groups.ReadReplicas(function) {
		if r.Resting && function == "" { // billing and metrics would open all of these databases again and again
			continue
		}
		_ = r.Copy.View(func(tx *store.Tx) error { // fails if it has no usable data, which Report shows
			for _, k := range s.describeTx(name, tx) {
				k.Role, k.ID, k.Whole, k.Until = KeptRead, "", r.Confirmed, time.Time{}
				list = append(list, k)
			}
			return nil
		})
	}

	unused, err := st.Replicas.Unused()
	for _, stored := range unused {
		if !stored.Damaged && selects(function, stored.Name) {
			for _, k := range s.setAsideBuckets(stored) {
				hasSameID := func(other perigee.KeptStore) bool { return other.Function == k.Function && other.ID == k.ID }
				if k.Kind != "" || stored.Note().Forked || slices.ContainsFunc(list, hasSameID) {
					k.ID += asideIDSeparator + k.Copy
				}
				list = append(list, k)
			}
		}
	}
	return list, err
}

// setAsideBuckets lists the buckets of a database that a promotion or restore has superseded. That database never
// changes, so the result is cached.
func (s *Service) setAsideBuckets(stored replica.Stored) []perigee.KeptStore {
	s.setAsideMu.Lock()
	defer s.setAsideMu.Unlock()
	if list, ok := s.setAsideCache[stored.Dir]; ok {
		return list
	}
	var list []perigee.KeptStore
	db := store.Open(stored.Dir)
	defer db.Close()
	if err := db.View(func(tx *store.Tx) error {
		for _, k := range s.describeTx(stored.Name, tx) {
			k.Role, k.Since, k.Until, k.Copy = KeptAside, stored.Since, time.Time{}, group.AsideID(stored)
			list = append(list, k)
		}
		return nil
	}); err != nil {
		s.log.Warn("cannot read a superseded copy of a function's state", "dir", stored.Dir, "err", err)
		return nil
	}
	if s.setAsideCache == nil {
		s.setAsideCache = map[string][]perigee.KeptStore{}
	}
	s.setAsideCache[stored.Dir] = list
	return list
}

func (s *Service) serveBucketList(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	list, err := s.KeptOfAllKinds(r.URL.Query().Get("function"))
	if err != nil {
		return nil, err
	}
	return group.RespondJSON(r, list)
}
