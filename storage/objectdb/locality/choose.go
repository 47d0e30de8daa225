package locality

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// Choice says where an object should be.
type Choice struct {
	Anchor perigee.NodeID
	Reason string
	Fixed  bool // it has a hint, and does not follow its users

	// Unloaded is the node of the chosen region that would get the object if it had loaded the function, or "". A cell there
	// makes it load. Unloaded differs from Anchor if another node of that region stands in.
	Unloaded perigee.NodeID
	// MayStartInDirectory is set if Anchor has not loaded the function, but the directory's leader has. The object can
	// start there and move later.
	MayStartInDirectory bool

	slowClaim bool // see startsInDirectory
}

// hints has a central point for each value of locationHint.
var hints = map[string]perigee.Point{
	"wnam":    {Lat: 38, Lon: -120},
	"enam":    {Lat: 39, Lon: -78},
	"sam":     {Lat: -23, Lon: -50},
	"weur":    {Lat: 50, Lon: 3},
	"eeur":    {Lat: 50, Lon: 21},
	"apac":    {Lat: 20, Lon: 115},
	"apac-ne": {Lat: 36, Lon: 137},
	"apac-se": {Lat: 2, Lon: 104},
	"oc":      {Lat: -34, Lon: 150},
	"afr":     {Lat: -20, Lon: 27},
	"me":      {Lat: 26, Lon: 51},
}

// CheckHint returns an error unless a locationHint is empty or known.
func CheckHint(hint string) error {
	if _, known := hints[hint]; known || hint == "" {
		return nil
	}
	return fmt.Errorf("unknown locationHint %.40q: use one of %s", hint, strings.Join(slices.Sorted(maps.Keys(hints)), ", "))
}

// Choose returns the anchor for a new object, or false if it should start in its directory. from is the region of its first
// caller, or "" for a caller that runs at the primary. Choose works on any node, and does no I/O.
func (s *Service) Choose(ref objectdb.Ref, from perigee.Region, hint string) (Choice, bool) {
	if c, ok := s.choose(ref, from, hint); !c.slowClaim {
		return c, ok
	}
	return Choice{}, false
}

// ChooseBirthplace is Choose for an ID that is being created. It can name the anchor's cell, so its object needs no claim.
func (s *Service) ChooseBirthplace(ref objectdb.Ref, from perigee.Region) (Choice, bool) {
	return s.choose(ref, from, "")
}

// ChooseDirectory returns the anchor for the first cell of an object's jurisdiction, or false if there is none. Every call
// waits for that cell, so it goes to the nearest region that has loaded the function.
func (s *Service) ChooseDirectory(ref objectdb.Ref, from perigee.Region, hint string) (perigee.NodeID, bool) {
	c, ok := s.Choose(ref, from, hint)
	l := s.layoutFor(ref)
	if !ok || l == nil || c.Anchor != c.Unloaded {
		return c.Anchor, ok
	}

	loaded := *l
	loaded.sites = slices.DeleteFunc(slices.Clone(l.sites), func(s site) bool { return len(s.loaded) == 0 })
	if standIn, _, found := loaded.choose(ref, from, hint); found {
		return standIn.Anchor, true
	}
	return c.Anchor, true
}

func (s *Service) choose(ref objectdb.Ref, from perigee.Region, hint string) (Choice, bool) {
	if fn := s.cfg.View().Desired.Functions[ref.Function]; fn == nil || !fn.Live.Manifest.PlacesObjects() {
		return Choice{}, false
	}
	l := s.layoutFor(ref)
	if l == nil {
		return Choice{}, false
	}
	c, _, ok := l.choose(ref, from, hint)
	return c, ok
}

func (l *layout) choose(ref objectdb.Ref, from perigee.Region, hint string) (_ Choice, _ site, ok bool) {
	if len(l.sites) == 0 {
		return Choice{}, site{}, false
	}

	if point, hinted := hints[hint]; hinted {
		s := l.fastest(func(to perigee.Region) time.Duration { return l.rttFromPoint(point, to) })
		c := s.choiceFor(ref.ID, "its locationHint is "+hint)
		c.Fixed = true
		c.MayStartInDirectory = l.onlyDirectoryIsLoaded(s)
		return c, s, true
	}

	reason := "its first call came from " + string(cmp.Or(from, l.primary))
	if l.pinned || l.startsAtPrimary(ref.Namespace) {
		directory, exists := group.Directory(l.view, l.function, l.jurisdiction)
		staysInDirectory := exists && (l.pinned || directory == 0)
		if l.jurisdiction == objectid.Anywhere || staysInDirectory {
			return Choice{}, site{}, false
		}
		from, reason = "", "this is the nearest place to the primary in its jurisdiction"
	}

	s := l.fastestFrom(from)
	c := s.choiceFor(ref.ID, reason)
	c.slowClaim = l.startsInDirectory(s)
	c.MayStartInDirectory = l.onlyDirectoryIsLoaded(s)
	return c, s, true
}

// choiceFor returns the node of a site that gets a new object. One that has loaded the function comes first, because
// another may need a minute to compile it.
func (s site) choiceFor(id objectdb.ID, reason string) Choice {
	c := Choice{Anchor: s.anchorFor(id), Reason: reason}
	if slices.Contains(s.loaded, c.Anchor) {
		return c
	}

	c.Unloaded = c.Anchor
	if len(s.loaded) > 0 {
		c.Anchor = rendezvous(s.loaded, id)
	}
	return c
}

// onlyDirectoryIsLoaded reports whether the directory's leader has loaded the function, and no node of a site has.
func (l *layout) onlyDirectoryIsLoaded(s site) bool {
	if len(s.loaded) > 0 {
		return false
	}

	cell, exists := group.Directory(l.view, l.function, l.jurisdiction)
	home := group.Key{Function: l.function, Cell: cell}.LatestPrimary(l.view)
	exists = exists || l.jurisdiction == objectid.Anywhere
	return exists && home != nil && hasLoaded(l.view, l.function, home.Node)
}

// startsInDirectory reports whether claiming a new object at a site would take too long, because each of its commits waits for
// a distant voter. The site still gets the object if the directory's region has no room, or is the site itself.
func (l *layout) startsInDirectory(s site) bool {
	if s.commit <= manifest.NearbyVoter {
		return false
	}
	region := l.primary
	if l.jurisdiction != objectid.Anywhere {
		cell, exists := group.Directory(l.view, l.function, l.jurisdiction)
		if !exists {
			return false
		}
		region = RegionOf(l.view, group.Key{Function: l.function, Cell: cell})
	}
	return s.region != region && slices.ContainsFunc(l.sites, func(d site) bool { return d.region == region && !d.crowded })
}

// startsAtPrimary reports whether the objects of a class make so many calls of their own that they are faster at the
// primary. That is assumed for a function with stores, until a node has measured the class.
func (l *layout) startsAtPrimary(namespace string) bool {
	if _, isTenants := perigee.TenantsOfNamespace(namespace); isTenants { // a database makes no calls
		return false
	}

	flags := reported(l.view, classKey{l.function, namespace}.String())
	if flags&perigee.ObjectsMeasured != 0 {
		return flags&perigee.ObjectsBound != 0
	}
	return len(l.manifest.State)+len(l.manifest.SQL)+len(l.manifest.Blobs) > 0
}

func (l *layout) fastestFrom(from perigee.Region) site {
	return l.fastest(func(to perigee.Region) time.Duration { return l.rtt(from, to) })
}

// fastest returns the site that answers a call soonest. The primary's region wins a near tie, because an object there may
// need no further cell. There must be a site.
func (l *layout) fastest(rtt func(perigee.Region) time.Duration) site {
	cost := func(s site) time.Duration {
		way := rtt(s.region)
		total := way + way/10 + s.commit // messages that store nothing wait for no voter, so the way counts a little more
		if s.region == l.primary {
			return total - minGainPerTrip
		}
		return total
	}
	return slices.MinFunc(l.sites, func(a, b site) int { return cmp.Compare(cost(a), cost(b)) })
}
