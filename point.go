package perigee

import (
	"math"
	"time"
)

// Point is a place on the earth, in degrees; south and west are negative.
type Point struct {
	Lat float64 `json:"lat"`
	Lon float64 `json:"lon"`
}

const (
	earthRadiusKm = 6371.0088 // mean radius (IUGG)

	// Light in fibre covers about 200 km a millisecond; published round trips between cities run
	// about 1.5 times that bound, since cables do not follow great circles.
	fibreKmPerMs      = 200.0
	fibreDetourFactor = 1.5
	lastMileRTTMs     = 2.0
)

// DistanceKm returns the great-circle distance to q in kilometres (haversine formula).
func (p Point) DistanceKm(q Point) float64 {
	const rad = math.Pi / 180
	dLat, dLon := (q.Lat-p.Lat)*rad/2, (q.Lon-p.Lon)*rad/2
	h := math.Sin(dLat)*math.Sin(dLat) + math.Cos(p.Lat*rad)*math.Cos(q.Lat*rad)*math.Sin(dLon)*math.Sin(dLon)
	return 2 * earthRadiusKm * math.Asin(math.Sqrt(min(1, h)))
}

// EstimateRTT estimates the round-trip time to q from the distance, for use until a measurement is available.
func (p Point) EstimateRTT(q Point) time.Duration {
	return time.Duration(lastMileRTTMs*float64(time.Millisecond)) + FibreRTT(p.DistanceKm(q))
}

// FibreRTT estimates the round-trip time over optical fibre for a distance in kilometres, excluding last-mile
// latency.
func FibreRTT(km float64) time.Duration {
	return time.Duration(2 * km * fibreDetourFactor / fibreKmPerMs * float64(time.Millisecond))
}
