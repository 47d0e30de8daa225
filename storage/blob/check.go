package blob

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

func (s *Service) service(location string) (*s3Service, error) {
	if service := s.services[location]; service != nil {
		return service, service.invalid
	}
	return nil, fmt.Errorf("node %s has no S3 service named %s: add it to s3_services in its node.toml", s.cfg.Self.ID, strings.TrimPrefix(location, s3Scheme))
}

// checkRegion returns an error unless this node knows a service, and a function's hard rules allow the service's region.
func (s *Service) checkRegion(location string, p *perigee.Policy) error {
	service, err := s.service(location)
	if err != nil {
		return err
	}
	regions := s.cfg.View().Desired.Regions
	if _, known := regions.Lookup(service.cfg.Region); !known { // it would be in no group that a rule forbids
		return fmt.Errorf("the S3 service %s is in the unknown region %s: correct s3_services in the node.toml of %s", service.name, service.cfg.Region, s.cfg.Self.ID)
	}
	if rule, ok := placement.Allowed(p, perigee.NodeClaims{Region: service.cfg.Region}, regions); !ok {
		return fmt.Errorf("the S3 service %s is in %s, which the placement does not allow (%s)", service.name, service.cfg.Region, rule)
	}
	return nil
}

func (s *Service) checkService(ctx context.Context, location string, p *perigee.Policy) error {
	if err := s.checkRegion(location, p); err != nil {
		return err
	}
	return s.services[location].verifyCapabilities(ctx)
}

// CheckChange returns an error if a function must not become next, by a deploy or a change of placement. It refuses a
// service that the hard rules forbid, and a manifest that expects a store's objects where they are not. Any node may call it.
func (s *Service) CheckChange(ctx context.Context, next *perigee.Function) error {
	return s.checkChange(ctx, next, false)
}

// CheckPromotion is CheckChange for a rollback or the promotion of another existing revision. It checks only the regions,
// because such a revision follows a store that has moved, and an outage must not prevent a rollback.
func (s *Service) CheckPromotion(ctx context.Context, next *perigee.Function) error {
	return s.checkChange(ctx, next, true)
}

// checkChange checks the blob stores of a function as it would be after a change. Their locations must satisfy its
// placement rules. Unless regionsOnly is set, a new or changed store must also name the location of its objects, and its
// service must pass a check.
func (s *Service) checkChange(ctx context.Context, next *perigee.Function, regionsOnly bool) error {
	// A store's field Store is its location.
	v, stores := s.cfg.View(), s.storesOwnedBy(&next.Live.Manifest)
	var live map[string]perigee.BlobStore
	newRules := true
	if fn := v.Desired.Functions[next.Name]; fn != nil {
		live, newRules = s.storesOwnedBy(&fn.Live.Manifest), !reflect.DeepEqual(fn.Policy(), next.Policy())
	}

	isNew := func(name string) bool {
		before, ok := live[name]
		return !ok || before.Store != stores[name].Store
	}
	names := slices.Sorted(maps.Keys(stores))
	anyNew := slices.ContainsFunc(names, isNew)
	if !anyNew && (!newRules || len(names) == 0) { // an outage of the storage must not prevent a fix of the code
		return nil
	}

	// Only the primary knows where the objects really are. If there is none yet, or it does not answer, the loop below
	// checks the locations in the manifest.
	var places map[string]*place
	if group.LatestPrimary(v, next.Name) != nil {
		var err error
		if places, err = s.fetchLocations(ctx, next.Name); err != nil && anyNew && !regionsOnly { // new rules may be the remedy for that error
			return fmt.Errorf("find out where its blob stores are: %w", err)
		}
	}

	for _, name := range names {
		wanted, p := stores[name].Store, places[name]
		if p == nil {
			p = &place{Location: wanted}
		}

		// The location "" is the embedded storage, which has no external service or region to check.
		var err error
		switch {
		case !regionsOnly && isNew(name) && p.Location != wanted:
			err = fmt.Errorf("its objects are in %s, and not in %s: first run `perigee blob move %s %s --to %[2]s`, or leave store as it was",
				LocationName(p.Location), LocationName(wanted), next.Name, name)
		case !regionsOnly && isNew(name) && wanted != "":
			err = s.checkService(ctx, wanted, next.Policy())
		case p.Location != "":
			err = s.checkRegion(p.Location, next.Policy())
		}

		// During a move, the objects are in both locations.
		if err == nil && p.Other != "" {
			err = s.checkRegion(p.Other, next.Policy())
		}
		if err != nil {
			return fmt.Errorf("blob store %s: %w", name, err)
		}
	}
	return nil
}

// fetchLocations asks the primary for the places of all stores. They contain no user data, so every node may ask.
func (s *Service) fetchLocations(ctx context.Context, function string) (places map[string]*place, err error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	body, err := s.cfg.Groups.Fetch(ctx, function, "/blob-locations/"+function, nil, func() ([]byte, error) { return s.locations(ctx, function) })
	if err != nil {
		return nil, err
	}
	err = decoder.Unmarshal(body, &places)
	return places, err
}

func (s *Service) serveLocations(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	body, err := s.locations(r.Context(), r.PathValue("function"))
	return group.Respond(r, http.StatusOK, http.Header{}, body), err
}

func (s *Service) locations(ctx context.Context, function string) ([]byte, error) {
	if _, err := s.cfg.Groups.Open(); err != nil {
		return nil, group.RetryLater("%v", err)
	}
	g := s.cfg.Groups.ReplicaOf(s.cfg.View(), function)
	if g == nil {
		return nil, group.RetryLater("%s has no replica of the state of %s", s.cfg.Self.ID, function)
	}
	places, err := map[string]*place{}, g.Barrier(ctx)
	if err == nil {
		err = g.View(func(tx *store.Tx) error {
			for _, b := range tx.BlobStores() {
				places[b.Name] = placeOf(b)
			}
			return nil
		})
	}
	if err != nil {
		return nil, s.cfg.Groups.StorageError(function, g, err)
	}
	return cbor.Marshal(places)
}

// warnings returns the problems of the blob stores on this node, each with its remedy.
func (s *Service) warnings() (warnings []string) {
	v, now := s.cfg.View(), time.Now()
	for _, location := range slices.Sorted(maps.Keys(s.services)) {
		if _, failure := s.services[location].health(now); failure != nil && !s.isOnlyForBackups(location) {
			warnings = append(warnings, fmt.Sprintf("the S3 service %s fails on %s: %v; check the service and s3_services in node.toml", s.services[location].name, s.cfg.Self.ID, failure))
		}
	}
	var led map[string]uint64
	for _, function := range slices.Sorted(maps.Keys(v.Desired.Functions)) {
		fn := v.Desired.Functions[function]
		if _, allowed := group.MayHandle(v, function, s.cfg.Self); !allowed || len(fn.Live.Manifest.Blobs) == 0 {
			continue
		}
		stores := s.storesOwnedBy(&fn.Live.Manifest)
		for _, name := range slices.Sorted(maps.Keys(stores)) {
			location := stores[name].Store
			if p, ok := s.places.Load(storeID{function, name}); ok {
				location = p.(*place).Location
			}
			if location == "" {
				continue
			}
			if err := s.checkRegion(location, fn.Policy()); err != nil {
				warnings = append(warnings, fmt.Sprintf("blob store %s of %s is unavailable: %v", name, function, err))
			}
		}
		if led == nil {
			led = s.cfg.Groups.Led()
		}
		if notices, ok := s.notices.Load(function); ok && led[function] != 0 {
			warnings = append(warnings, notices.([]string)...)
		}
	}
	return warnings
}
