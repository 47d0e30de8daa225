package bundle

import (
	"slices"

	"github.com/perigee-edge/perigee"
)

// The group of Europe has two names. Readers take "eu" for the European Union, so authors write "europe". Certificates,
// key scopes and stored rules have "eu", which is the only one that nodes know.
const (
	StoredEurope  = "eu"
	WrittenEurope = "europe"
)

// ResolvePlaces returns a list of places as nodes know them. A cluster's own region or group with the name WrittenEurope
// keeps its meaning. regions may be nil.
func ResolvePlaces(places []string, regions *perigee.Regions) []string {
	at := slices.Index(places, WrittenEurope)
	if at < 0 || (regions != nil && regions.Known(WrittenEurope)) {
		return places
	}

	places = slices.Clone(places)
	places[at] = StoredEurope
	return places
}

// ResolvePolicy applies ResolvePlaces to rules that an author has written. It reports whether their residency is
// ambiguous, because it has the name StoredEurope.
func ResolvePolicy(p *perigee.Policy, regions *perigee.Regions) (isAmbiguous bool) {
	isAmbiguous = slices.Contains(p.Residency, StoredEurope)

	lists := []*[]string{&p.Residency, &p.Pin, &p.Forbid, &p.Prefer}
	p.Callers = slices.Clone(p.Callers)
	for i := range p.Callers {
		lists = append(lists, &p.Callers[i].From, &p.Callers[i].Run)
	}
	for _, list := range lists {
		*list = ResolvePlaces(*list, regions)
	}

	if count, ok := p.Warm[WrittenEurope]; ok {
		delete(p.Warm, WrittenEurope)
		place := ResolvePlaces([]string{WrittenEurope}, regions)[0]
		p.Warm[place] = max(count, p.Warm[place])
	}
	return isAmbiguous
}
