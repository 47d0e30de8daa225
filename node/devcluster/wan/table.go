// Package wan simulates wide-area latency on one machine. Table holds published round-trip times between regions.
// Network wraps the UDP sockets of one process and delays, drops or blocks their packets, so that a local cluster
// behaves like a global one. It is used only for development and tests, and models neither bandwidth nor jitter.
//
// Network.Wrap starts one goroutine for each wrapped socket, and closing the socket ends it.
// Nothing is written to disk or added to packets.
package wan

import (
	_ "embed"
	"encoding/csv"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// sameRegionRTT is the round trip between two machines of one region.
const sameRegionRTT = 300 * time.Microsecond

// Table holds round-trip times between regions. It is immutable.
type Table struct {
	rtt map[regionPair]time.Duration
}

type regionPair struct{ from, to perigee.Region }

//go:embed wan-rtt.csv
var publishedRTTsCSV string

// PublishedRTTs returns the round-trip times of wan-rtt.csv; the file names its source.
var PublishedRTTs = sync.OnceValue(func() *Table {
	t, err := parseTable(publishedRTTsCSV)
	if err != nil {
		panic(fmt.Sprintf("wan: wan-rtt.csv: %v", err)) // embedded at build time
	}
	return t
})

func parseTable(text string) (*Table, error) {
	r := csv.NewReader(strings.NewReader(text))
	r.Comment = '#'
	rows, err := r.ReadAll()
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, fmt.Errorf("no header")
	}
	t := &Table{rtt: map[regionPair]time.Duration{}}
	for _, row := range rows[1:] {
		for i, cell := range row[1:] {
			from, to := perigee.Region(row[0]), perigee.Region(rows[0][i+1])
			ms, err := strconv.ParseFloat(cell, 64)
			if err != nil || ms <= 0 {
				return nil, fmt.Errorf("invalid round-trip time from %s to %s: %q: want a time in ms", from, to, cell)
			}
			t.rtt[regionPair{from, to}] = time.Duration(ms * float64(time.Millisecond))
		}
	}
	return t, nil
}

// RTT returns the round-trip time from region a at pa to region b at pb. It is 0.3 ms within a region. Between regions
// it is the published value, which may differ by a few milliseconds per direction, or else an estimate from the
// great-circle distance.
func (t *Table) RTT(a, b perigee.Region, pa, pb perigee.Point) time.Duration {
	if a == b {
		return sameRegionRTT
	}
	if d, ok := t.rtt[regionPair{a, b}]; ok {
		return d
	}
	return pa.EstimateRTT(pb)
}

// RTTFunc returns an RTT function for New. Regions missing from the catalogue are placed at 0°N 0°E.
func (t *Table) RTTFunc(regions *perigee.Regions) func(from, to perigee.Region) time.Duration {
	return func(from, to perigee.Region) time.Duration {
		a, _ := regions.Lookup(from)
		b, _ := regions.Lookup(to)
		return t.RTT(from, to, a.Point, b.Point)
	}
}
