package geo

import (
	"slices"

	"github.com/perigee-edge/perigee"
)

// Region assigns a location to the nearest region in the same country, or else to the nearest region in a country with
// the same groups. A rule about a group therefore applies to a client exactly when it applies to the client's country:
// a client in Tangier is nearest to Madrid but is not in Europe. It returns false if the location is unknown or no
// region qualifies.
func (p Place) Region(regions *perigee.Regions) (perigee.Region, bool) {
	home, known := countries()[p.Country]
	if !known || p.Point == nil {
		return "", false
	}

	best, near := perigee.Region(""), 0.0
	abroad := true // best is in another country
	for _, r := range regions.All() {
		foreign := r.Country != p.Country
		if foreign && (!abroad || !slices.Equal(Groups(r.Country), home.groups)) {
			continue
		}
		km := p.Point.DistanceKm(r.Point)
		firstInCountry := abroad && !foreign
		if best == "" || firstInCountry || km < near {
			best, near, abroad = r.Code, km, foreign
		}
	}
	return best, best != ""
}
