package tariff

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// resolveRegions replaces the groups in each price with their regions. A price that names a region takes precedence over
// a price for its group. Unknown names are errors only if the catalogue is complete.
func (t *Tariff) resolveRegions(catalogue *perigee.Regions, complete bool) error {
	var bad strict.Problems
	explicit, byGroup := map[priceKey]bool{}, map[priceKey]int{}
	for _, p := range t.Prices {
		for _, r := range p.Regions {
			explicit[priceKey{p.Of, r}] = true
		}
	}
	all := catalogue.All()
	for i := range t.Prices {
		p, key := &t.Prices[i], fmt.Sprintf("price[%d].regions", i)
		var regions []perigee.Region
		for _, name := range p.Regions {
			known := catalogue.Known(string(name))
			if !known && complete {
				bad.Add(key, "unknown region or group %q: %s", name, suggestRegion(string(name), all))
			}
			if _, isRegion := catalogue.Lookup(name); isRegion || !known {
				regions = append(regions, name)
				continue
			}
			for _, info := range all {
				at := priceKey{p.Of, info.Code}
				if !slices.Contains(info.Groups, string(name)) || explicit[at] {
					continue
				}
				if other, taken := byGroup[at]; taken && other != i {
					bad.Add(key, "%s has two prices in %s, because group %s overlaps a group of price[%d]: replace one of the groups with a list of regions", p.Of, info.Code, name, other)
					break
				} else if !taken {
					byGroup[at], regions = i, append(regions, info.Code)
				}
			}
		}
		if len(regions) > 0 { // an empty list would turn a fully overridden price into the default price
			p.Regions = regions
		}
	}
	return bad.Err()
}

func suggestRegion(name string, all []perigee.RegionInfo) string {
	for _, info := range all {
		if strings.EqualFold(info.City, name) {
			return fmt.Sprintf("use the region code %q", info.Code)
		}
	}
	return "run `perigee region ls` to list the valid names"
}
