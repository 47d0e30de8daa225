package geo

import (
	"bytes"
	"compress/gzip"
	_ "embed"
	"encoding/csv"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"
	"sync"

	"github.com/oschwald/maxminddb-golang/v2"

	"github.com/perigee-edge/perigee"
)

// embeddedCountryDBGzip is DB-IP's IP to Country Lite (https://db-ip.com, CC BY 4.0), as converted by the
// ip-location-db project. It lists the country in which each network is used, which for a cloud or a public resolver
// is often not the one in which it is registered. `make geo-table` refreshes it.
//
//go:embed fallback.mmdb.gz
var embeddedCountryDBGzip []byte

//go:embed countries.csv
var countriesCSV string

// embeddedCountryDB is the embedded table. It is opened when it is first needed, and takes 8 MB of memory from
// then on.
var embeddedCountryDB lazyDatabase

type lazyDatabase struct {
	once sync.Once
	db   flatSchemaDatabase
}

func (t *lazyDatabase) locate(addr netip.Addr) Place {
	t.once.Do(func() {
		raw, err := gunzip(embeddedCountryDBGzip)
		if err == nil {
			t.db.r, err = maxminddb.OpenBytes(raw)
		}
		if err != nil {
			panic(fmt.Sprintf("geo: embedded table of countries: %v", err)) // embedded at build time
		}
	})
	p, _ := t.db.find(addr) // TestLocateUsesEmbeddedCountryTableWithoutDatabase verifies the embedded data
	return p
}

func gunzip(b []byte) ([]byte, error) {
	z, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(z)
}

// countryInfo holds a country's coordinates and region groups.
type countryInfo struct {
	point  perigee.Point
	groups []string
}

// countries returns the contents of countries.csv by country code.
var countries = sync.OnceValue(func() map[string]countryInfo {
	r := csv.NewReader(strings.NewReader(countriesCSV))
	r.Comment = '#'
	rows, err := r.ReadAll()
	if err != nil {
		panic(fmt.Sprintf("geo: countries.csv: %v", err)) // embedded at build time
	}
	table := make(map[string]countryInfo, len(rows))
	for _, row := range rows[1:] {
		lat, errLat := strconv.ParseFloat(row[1], 64)
		lon, errLon := strconv.ParseFloat(row[2], 64)
		if errLat != nil || errLon != nil {
			panic("geo: bad coordinates of " + row[0])
		}
		table[row[0]] = countryInfo{perigee.Point{Lat: lat, Lon: lon}, strings.Fields(row[3])}
	}
	return table
})

// CountryGroups returns the region groups, such as "eu" and "eu27", of each country by its ISO 3166-1 code.
func CountryGroups() map[string][]string {
	groups := map[string][]string{}
	for code, country := range countries() {
		groups[code] = append([]string(nil), country.groups...)
	}
	return groups
}
