// Package geo maps IP addresses to countries and approximate coordinates.
//
// It queries the configured databases in order, then falls back to an embedded country table. A database is an MMDB 2.0
// file with either MaxMind's schema (GeoIP2, GeoLite2, DB-IP) or flat fields (country_code, latitude, longitude). Files
// are read into memory, because truncating a memory-mapped file would crash the process. A changed file is reloaded; if
// it is invalid, the previous version stays in use.
//
// Geolocation is approximate. Databases are wrong for a few percent of addresses. The package makes no routing
// decisions and no network requests.
package geo

import (
	"context"
	"hash/maphash"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// Config configures a Locator. It must not be modified after New.
type Config struct {
	Databases []string      // file paths in lookup order; if empty, only the embedded table is used
	Every     time.Duration // interval between checks for changed files; default 10 s
	Logger    *slog.Logger  // nil = slog.Default()
}

const defaultReloadInterval = 10 * time.Second

// Sources of a Place.
const (
	SourceDatabase = "database" // a configured database
	SourceCountry  = "country"  // the country is known, so its center is used
)

// Place is the location of an address. The zero value means unknown.
type Place struct {
	Country  string         // ISO 3166-1 alpha-2, upper case; "" = not known
	Point    *perigee.Point // coordinates, or nil if unknown; must not be modified
	RadiusKm float64        // accuracy radius reported by the database; 0 if unknown
	Source   string         // origin of Point: SourceDatabase or SourceCountry
}

// Locator looks up the location of IP addresses. Its methods are safe for concurrent use.
type Locator struct {
	reloadInterval time.Duration
	files          []*databaseFile
	reloadCount    atomic.Uint64 // number of reloads; invalidates the cache
	cache          cache
}

// New loads the databases and starts no goroutines. An unreadable database is logged and retried by Run; country
// lookups work without it.
func New(conf Config) *Locator {
	if conf.Every == 0 {
		conf.Every = defaultReloadInterval
	}
	if conf.Logger == nil {
		conf.Logger = slog.Default()
	}
	l := &Locator{reloadInterval: conf.Every, cache: cache{seed: maphash.MakeSeed()}}
	for _, path := range conf.Databases {
		f := &databaseFile{path: path, logger: conf.Logger}
		f.reloadIfChanged()
		l.files = append(l.files, f)
	}
	return l
}

// Run reloads changed database files until ctx is canceled.
func (l *Locator) Run(ctx context.Context) error {
	if len(l.files) == 0 {
		<-ctx.Done()
		return nil
	}
	backoff.Every(ctx, l.reloadInterval, func(context.Context) {
		for _, f := range l.files {
			if f.reloadIfChanged() {
				l.reloadCount.Add(1)
			}
		}
	})
	return nil
}

// Problems explains each database file that cannot be used.
func (l *Locator) Problems() (out []string) {
	for _, f := range l.files {
		if p := f.problem.Load(); p != nil {
			out = append(out, *p)
		}
	}
	return out
}

// LocatesCities reports whether a loaded database has coordinates.
func (l *Locator) LocatesCities() bool {
	for _, f := range l.files {
		if db, ok := f.current.Load().(databaseValue); ok && db.hasCoordinates {
			return true
		}
	}
	return false
}

// Locate returns the location of an address. Private and other special addresses are unknown unless a configured
// database lists them.
func (l *Locator) Locate(addr netip.Addr) Place {
	addr = addr.Unmap().WithZone("")
	if !addr.IsValid() {
		return Place{}
	}
	slot, since := l.cache.slot(addr), l.reloadCount.Load()
	if f := slot.Load(); f != nil && f.addr == addr && f.reloadCount == since {
		return f.place
	}
	p := l.lookupUncached(addr)
	slot.Store(&cacheEntry{addr: addr, place: p, reloadCount: since})
	return p
}

// Client returns the country and region of an address; see Place.Region. Unknown values are empty.
func (l *Locator) Client(addr netip.Addr, regions *perigee.Regions) (country string, region perigee.Region) {
	p := l.Locate(addr)
	slot, since := l.cache.slot(addr), l.reloadCount.Load()
	cached := slot.Load()
	isCurrent := cached != nil && cached.addr == addr && cached.reloadCount == since
	if isCurrent && cached.regions == regions {
		return cached.place.Country, cached.region
	}

	region, _ = p.Region(regions)
	slot.Store(&cacheEntry{addr, p, since, regions, region})
	return p.Country, region
}

// lookupUncached looks up an address without using the cache.
func (l *Locator) lookupUncached(addr netip.Addr) (p Place) {
	for _, f := range l.files {
		p = p.merge(f.locate(addr))
		if p.Country != "" && p.Point != nil {
			return p
		}
	}
	if p.Country == "" && p.Point == nil && isPublicAddr(addr) {
		p.Country = embeddedCountryDB.locate(addr).Country
	}
	if c, ok := countries()[p.Country]; ok && p.Point == nil {
		p.Point, p.Source = &c.point, SourceCountry
	}
	return p
}

// merge fills the missing fields of p from q.
func (p Place) merge(q Place) Place {
	if p.Country == "" {
		p.Country = q.Country
	}
	if p.Point == nil && q.Point != nil {
		p.Point, p.RadiusKm, p.Source = q.Point, q.RadiusKm, SourceDatabase
	}
	return p
}

// isPublicAddr reports whether an address is publicly routable, and so may be in the embedded table.
func isPublicAddr(addr netip.Addr) bool { return addr.IsGlobalUnicast() && !addr.IsPrivate() }

// Groups returns the region groups that a country belongs to, such as "eu" and "eu27", or nil for an unknown
// country. The result must not be changed.
func Groups(country string) []string { return countries()[country].groups }
