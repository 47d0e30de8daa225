package intl

import (
	"cmp"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // for machines without a time zone database, such as containers

	"github.com/perigee-edge/perigee/runtime/host/intl/cldr"
)

// timeZone is a time zone. Its offsets come from package time and its names from CLDR.
type timeZone struct {
	id       string // CLDR's canonical identifier; empty for a fixed offset
	location *time.Location
}

var offsetPattern = lazyFullMatchRegexp(`([+-])([01]\d|2[0-3])(?::?([0-5]\d))?`)

// readTimeZone reads the option timeZone. The default is UTC, which is also the local time zone of every function.
func readTimeZone(o *optionReader) timeZone {
	name, given := o.values["timeZone"]
	if m := offsetPattern().FindStringSubmatch(name); m != nil {
		offset := parseClampedInt(m[2])*3600 + parseClampedInt(m[3])*60
		if m[1] == "-" {
			offset = -offset
		}
		location := time.FixedZone("", offset)
		o.addResolved("timeZone", time.Time{}.In(location).Format("-07:00"))
		return timeZone{location: location}
	}
	// Only identifiers from CLDR reach LoadLocation, so a guest cannot make the host open a file of its choice.
	id := cldr.Supplemental().Get("zone", strings.ToLower(name))
	if !given || id == "Etc/UTC" || id == "Etc/GMT" {
		o.addResolved("timeZone", "UTC")
		return timeZone{"Etc/UTC", time.UTC}
	}
	location, err := time.LoadLocation(id)
	if id == "" || err != nil {
		o.recordError(rangeError("Invalid time zone specified: %.80s", name))
	}
	o.addResolved("timeZone", id)
	return timeZone{id, location}
}

// name returns the name of the zone at the local time t (UTS #35, part 4, "Using Time Zone Names").
func (z timeZone) name(n numberingSystem, tok patternToken, t time.Time) string {
	width := "short"
	if tok.width == 4 {
		width = "long"
	}
	var name string
	switch metazone, season := z.metazone(t); tok.letter {
	case 'z':
		name = cmp.Or(n.locale.Get("zone", z.id, width, season), n.locale.Get("zone", metazone, width, season))
	case 'v':
		name = z.genericName(n.locale, metazone, width, t)
	}
	if name == "" {
		return formatGMTOffset(n, utcOffsetSecondsAt(t), width == "long")
	}
	return name
}

// metazone returns the group of zones whose names apply at t, such as "Europe_Central", and "standard" or "daylight".
func (z timeZone) metazone(t time.Time) (name, season string) {
	data, now, daylight := cldr.Supplemental(), t.UTC().Format("2006-01-02 15:04"), t.IsDST()
	for _, period := range data.Children("metazone", z.id) {
		get := func(key string) string { return data.Get("metazone", z.id, period, key) }
		if cmp.Or(get("from"), "1970") <= now && now < cmp.Or(get("to"), "9999") {
			name = get("mzone")
			if offset := get("dstOffset"); offset != "" { // The time zone database can call Ireland's winter time DST.
				daylight = strings.HasPrefix(t.Format("-07:00"), offset)
			}
		}
	}
	if daylight {
		return name, "daylight"
	}
	return name, "standard"
}

// genericName returns a name that holds all year, such as "Eastern Time" or "Germany Time", or "" if there is none.
func (z timeZone) genericName(l *locale, metazone, width string, t time.Time) string {
	data := cldr.Supplemental()
	if name := l.Get("zone", z.id, width, "generic"); name != "" {
		return name
	}
	observesDST := false
	for months := -6; months <= 6; months += 2 {
		observesDST = observesDST || t.AddDate(0, months, 0).IsDST()
	}
	standard := cmp.Or(l.Get("zone", z.id, width, "standard"), l.Get("zone", metazone, width, "standard"))
	if metazone != "" && standard != "" && !observesDST {
		return standard
	}
	region := data.Get("zoneRegion", z.id)
	if region == "" {
		return ""
	}
	place := cmp.Or(l.Get("zone", z.id), strings.ReplaceAll(path.Base(z.id), "_", " "))
	if data.Get("regionZones", region) == z.id || data.Get("primaryZone", region) == z.id {
		place = cmp.Or(l.Get("region", region), region)
	}
	generic := l.Get("zone", metazone, width, "generic")
	if generic == "" {
		return substituteText(l.Get("zone/regionFormat"), place)
	}
	// If the zone currently differs from the one that readers associate with the name, add the place.
	reference, err := time.LoadLocation(cmp.Or(data.Get("referenceZone", metazone, l.maximizedTag.region), data.Get("referenceZone", metazone, "001")))
	if err == nil && utcOffsetSecondsAt(t.In(reference)) != utcOffsetSecondsAt(t) {
		return substituteText(l.Get("zone/fallbackFormat"), place, generic)
	}
	return generic
}

func utcOffsetSecondsAt(t time.Time) int {
	_, seconds := t.Zone()
	return seconds
}

// formatGMTOffset formats an offset in seconds as "GMT-4" or, in the long form, as "GMT-04:00".
func formatGMTOffset(n numberingSystem, offset int, long bool) string {
	pattern, negative, _ := strings.Cut(n.locale.Get("zone/hourFormat"), ";")
	if offset < 0 {
		pattern, offset = negative, -offset
	}
	sign, rest, _ := strings.Cut(pattern, "H")
	separator, suffix, _ := strings.Cut(strings.TrimPrefix(rest, "H"), "mm")
	text := strconv.Itoa(offset / 3600)
	if long {
		text = zeroDigits(2-len(text)) + text
	}
	if long || offset%3600 != 0 {
		text += fmt.Sprintf("%s%02d", separator, offset/60%60)
		if offset%60 != 0 {
			text += fmt.Sprintf("%s%02d", separator, offset%60)
		}
		text += suffix
	}
	return substituteText(n.locale.Get("zone/gmtFormat"), sign+n.localizeDigits(text))
}
