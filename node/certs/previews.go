package certs

import (
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/certs/domains"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// Let's Encrypt issues certificates for 50 new names below a registered domain in a week. Renewals do not count.
const (
	maxNewNamesPerWeek = 50
	namesForProduction = 10 // the last ones, which neither previews nor customers' domains get

	spareNameRecheckInterval = time.Hour // an order that was counted may have failed since
)

// checkPreviewShare returns a *postponedError if a name serves only previews, and its first certificate would be one of
// those that are kept for production.
func (s *Issuer) checkPreviewShare(view *perigee.View, name string, now time.Time) error {
	if !s.followsLimits() || !servesOnlyPreviews(view.Desired, name) {
		return nil
	}

	until := s.nextSpareName(view, name, now)
	if !now.Before(until) {
		return nil
	}
	return &postponedError{
		minTime(until, now.Add(spareNameRecheckInterval)),
		fmt.Sprintf("the remaining certificates for %s are kept for production until %s: give previews a wildcard certificate, or run `perigee cert renew %s`",
			domains.Registered(name), until.UTC().Format(time.DateTime+" MST"), name),
	}
}

// nextSpareName returns when a name can get its first certificate without using one of the namesForProduction.
func (s *Issuer) nextSpareName(view *perigee.View, name string, now time.Time) time.Time {
	domain := domains.Registered(name)

	// A history outlasts its host, so previews and domains that have ended count too.
	var firstOrders []time.Time
	for entry, e := range view.Desired.Web {
		isRecentHistory := entry.Item == perigee.WebOrders && now.Before(e.Expires)
		if !isRecentHistory || !ingress.InZone(entry.Name, domain) {
			continue
		}
		history, err := s.sharedHistory(view, entry.Name)
		if err == nil && slices.ContainsFunc(history.OrderTimes, history.FirstOrder.Equal) {
			firstOrders = append(firstOrders, history.FirstOrder)
		}
	}

	slices.SortFunc(firstOrders, time.Time.Compare)
	return belowLimitAt(firstOrders, maxNewNamesPerWeek-namesForProduction, week)
}

// servesOnlyPreviews reports false for a wildcard, which spares previews their own certificates.
func servesOnlyPreviews(d *perigee.Desired, name string) bool {
	isLasting := func(fn *perigee.Function) bool { return !fn.Live.Manifest.Environment.IsPreview() }
	return !manifest.IsWildcard(name) && !slices.ContainsFunc(d.FunctionsAt(name), isLasting)
}
