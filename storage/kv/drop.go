package kv

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
)

// Drop deletes a store that its function no longer declares, before the retention period ends. kind is as in KeptStore. It
// returns a description such as "bucket carts". Namespaces span cells, so package objectdb drops them.
func (s *Service) Drop(ctx context.Context, function, kind, name string) (dropped string, err error) {
	path := "/state/drop/" + function + "?" + url.Values{"kind": {kind}, "name": {name}}.Encode()
	_, err = s.groups.Fetch(ctx, function, path, nil, func() ([]byte, error) { return nil, s.dropAtPrimary(ctx, function, kind, name) })
	return storeName{kind, name}.String(), err
}

func (s *Service) serveDrop(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	query := r.URL.Query()
	return group.Respond(r, http.StatusNoContent, http.Header{}, nil), s.dropAtPrimary(r.Context(), r.PathValue("function"), query.Get("kind"), query.Get("name"))
}

func (s *Service) dropAtPrimary(ctx context.Context, function, kind, name string) error {
	if kind == perigee.KindObjects {
		return group.Errorf(http.StatusBadRequest, "use `perigee objects drop` for Durable Objects")
	}
	if _, err := s.groups.AwaitStorage(ctx); err != nil {
		return err
	}
	g := s.groups.ReplicaOf(s.cfg.View(), function)
	if g == nil || g.Barrier(ctx) != nil {
		return group.RetryLater("%s is not the primary of the state of %s, or reaches no majority: see `perigee status`", s.cfg.Self.ID, function)
	}
	summary, err := g.Summary()
	if err != nil {
		return s.groups.StorageError(function, g, err)
	}
	stores := s.describe(function, summary, g.Status().Settings)
	i := slices.IndexFunc(stores, func(k perigee.KeptStore) bool { return k.Kind == kind && k.Bucket == name })
	if i < 0 {
		return group.Errorf(http.StatusNotFound, "the nodes have no %s of %s: `perigee state ls %[2]s` lists its stores", storeName{kind, name}, function)
	}
	v, declared := s.cfg.View(), false
	if fn := v.Desired.Functions[function]; fn != nil { // upkeep may not have seen the latest deploy yet
		_, declared = manifest.ListedKind(kind).StoredAs(&fn.Live.Manifest, name)
	}
	if declared || stores[i].Until.IsZero() || s.groups.OnHold(v, g) {
		return group.Errorf(http.StatusConflict, "%s is in use: deploy %s without it first, and wait for the rollout to finish", storeName{kind, name}, function)
	}
	return group.Propose(ctx, g, dropOp(stores[i]))
}
