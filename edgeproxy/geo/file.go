package geo

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/oschwald/geoip2-golang/v2"
	"github.com/oschwald/maxminddb-golang/v2"

	"github.com/perigee-edge/perigee"
)

// maxDatabaseBytes limits the size of a database, which is loaded into memory. The largest known ones are about
// 130 MB.
const maxDatabaseBytes = 512 << 20

// database looks up IP addresses in one loaded geolocation file.
type database interface {
	// find returns the zero Place for an address that is not listed.
	find(netip.Addr) (Place, error)
}

// databaseFile is a database file and its last loaded contents. locate is safe for concurrent use, but
// reloadIfChanged is not.
type databaseFile struct {
	path            string
	logger          *slog.Logger
	lastLoadedStamp fileStamp
	lastAttemptRead bool                   // false = retry even if the stamp is unchanged, as it is after a change of permissions
	current         atomic.Value           // holds a databaseValue
	problem         atomic.Pointer[string] // why the file's current contents are not used; nil if they are
}

// fileStamp is the metadata used to detect that a file has changed.
type fileStamp struct {
	modified time.Time
	size     int64
	missing  bool
}

func (f *databaseFile) locate(addr netip.Addr) Place {
	db, ok := f.current.Load().(databaseValue)
	if !ok {
		return Place{}
	}
	p, err := db.find(addr)
	if err != nil {
		return Place{} // this record is corrupt, or the database has no IPv6 networks
	}
	return p
}

// databaseValue lets different databases be stored in one atomic.Value.
type databaseValue struct {
	database
	hasCoordinates bool
}

// reloadIfChanged reloads the file if it has changed, and reports whether it loaded a new database. A file that
// changes during the read is reloaded on the next call.
func (f *databaseFile) reloadIfChanged() bool {
	info, err := os.Stat(f.path)
	now := fileStamp{missing: errors.Is(err, fs.ErrNotExist)}
	if err == nil {
		now = fileStamp{modified: info.ModTime(), size: info.Size()}
	}
	unchanged := now == f.lastLoadedStamp
	if unchanged && f.lastAttemptRead {
		return false
	}
	f.lastLoadedStamp = now
	db, built, err := readDatabase(f.path, now.size)
	f.lastAttemptRead = !errors.As(err, new(*fs.PathError))
	if err != nil {
		fallback := "clients are located without it"
		if f.current.Load() != nil {
			fallback = "its previous version stays in use"
		}
		problem := fmt.Sprintf("%v; %s", err, fallback)
		if old := f.problem.Swap(&problem); unchanged && old != nil {
			return false // already logged
		}
		f.logger.Warn("geographic database not used: falling back to its previous version or the built-in country table", "path", f.path, "err", err)
		return false
	}
	f.current.Store(db)
	f.problem.Store(nil)
	f.logger.Info("geographic database in use", "path", f.path, "built", built.UTC().Format(time.DateOnly))
	return true
}

func readDatabase(path string, size int64) (databaseValue, time.Time, error) {
	if size > maxDatabaseBytes {
		return databaseValue{}, time.Time{}, fmt.Errorf("read database %s: size of %d MiB exceeds the limit of %d MiB", path, size>>20, maxDatabaseBytes>>20)
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return databaseValue{}, time.Time{}, fmt.Errorf("read database: %w", err)
	}
	db, built, err := openDatabase(raw)
	if err != nil {
		return databaseValue{}, time.Time{}, fmt.Errorf("read database %s: %w", path, err)
	}
	return db, built, nil
}

// openDatabase detects a database's schema from its contents, regardless of its declared type. It also checks a sample
// of records, because the reader does not validate them on opening. Truncation is always detected, since the metadata
// is at the end of the file.
func openDatabase(raw []byte) (databaseValue, time.Time, error) {
	r, err := maxminddb.OpenBytes(raw)
	if err != nil {
		return databaseValue{}, time.Time{}, err
	}
	kinds := []database{flatSchemaDatabase{r}}
	if g, err := geoip2.OpenBytes(raw); err == nil { // succeeds only for known database types
		anyAddr := netip.IPv4Unspecified() // every database accepts IPv4 addresses, but not all accept IPv6
		if _, err := g.City(anyAddr); err == nil {
			kinds = []database{cityDatabase{g}, flatSchemaDatabase{r}}
		} else if _, err := g.Country(anyAddr); err == nil {
			kinds = []database{countryDatabase{g}, flatSchemaDatabase{r}}
		}
	}
	for _, db := range kinds {
		sample, err := validateSampleRecords(r, db)
		if err != nil {
			return databaseValue{}, time.Time{}, err
		}
		if sample.Country != "" {
			return databaseValue{db, sample.Point != nil}, r.Metadata.BuildTime(), nil
		}
	}
	return databaseValue{}, time.Time{}, fmt.Errorf("unsupported database of type %q: expected a city or country database with MaxMind's fields or with country_code", r.Metadata.DatabaseType)
}

// maxSampledNetworks is the number of networks checked before a database is used.
const maxSampledNetworks = 20_000

// validateSampleRecords decodes the first networks of a database to detect corruption. It returns the first country
// and the first coordinates among them.
func validateSampleRecords(r *maxminddb.Reader, db database) (sample Place, err error) {
	n := 0
	for res := range r.Networks() {
		if err := res.Err(); err != nil {
			return Place{}, fmt.Errorf("the geolocation database is damaged: %w", err)
		}
		p, err := db.find(res.Prefix().Addr())
		if err != nil {
			return Place{}, fmt.Errorf("the geolocation database is damaged: %w", err)
		}
		sample = sample.merge(p)
		n++
		if n == maxSampledNetworks {
			break
		}
	}
	return sample, nil
}

// cityDatabase reads databases with MaxMind's fields and coordinates.
type cityDatabase struct{ r *geoip2.Reader }

func (db cityDatabase) find(addr netip.Addr) (Place, error) {
	rec, err := db.r.City(addr)
	if err != nil {
		return Place{}, err
	}
	p := Place{Country: rec.Country.ISOCode, RadiusKm: float64(rec.Location.AccuracyRadius)}
	if rec.Location.HasCoordinates() {
		p.Point = validPoint(*rec.Location.Latitude, *rec.Location.Longitude)
	}
	return p, nil
}

// countryDatabase reads databases with MaxMind's fields and no coordinates.
type countryDatabase struct{ r *geoip2.Reader }

func (db countryDatabase) find(addr netip.Addr) (Place, error) {
	rec, err := db.r.Country(addr)
	if err != nil {
		return Place{}, err
	}
	return Place{Country: rec.Country.ISOCode}, nil
}

// flatSchemaDatabase reads databases with top-level country_code, latitude and longitude fields.
type flatSchemaDatabase struct{ r *maxminddb.Reader }

type flatSchemaRecord struct {
	Country string   `maxminddb:"country_code"`
	Lat     *float64 `maxminddb:"latitude"`
	Lon     *float64 `maxminddb:"longitude"`
}

func (db flatSchemaDatabase) find(addr netip.Addr) (Place, error) {
	var rec flatSchemaRecord
	if err := db.r.Lookup(addr).Decode(&rec); err != nil {
		return Place{}, err
	}
	p := Place{Country: strings.ToUpper(rec.Country)}
	if rec.Lat != nil && rec.Lon != nil {
		p.Point = validPoint(*rec.Lat, *rec.Lon)
	}
	return p, nil
}

// validPoint returns the coordinates as a Point, or nil if they are out of range.
func validPoint(lat, lon float64) *perigee.Point {
	validLat, validLon := lat >= -90 && lat <= 90, lon >= -180 && lon <= 180 // false for NaN
	if !validLat || !validLon {
		return nil
	}
	return &perigee.Point{Lat: lat, Lon: lon}
}
