package main

import (
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Commands print local times with their offset, so that --at reads them correctly on any machine.
const (
	minuteLayout = "2006-01-02 15:04Z07:00"
	secondLayout = "2006-01-02 15:04:05Z07:00"
	milliLayout  = "2006-01-02T15:04:05.000Z07:00"
)

const timeFormats = "a time with its zone such as 2026-01-31T09:00:00Z, or an age such as 90m"

// parsePastTime reads a time or an age. With an error, the result is zero only if the text is neither.
func parsePastTime(text string, now time.Time) (time.Time, error) {
	if age := new(perigee.Duration); age.UnmarshalText([]byte(text)) == nil && *age > 0 {
		return now.Add(-time.Duration(*age)).Truncate(time.Millisecond).UTC(), nil
	}
	readings := readTime(text, now.Location())
	switch {
	case len(readings) == 0 || readings[0].IsZero():
		return time.Time{}, usageErrorf("invalid time %q: expected %s", text, timeFormats)
	case len(readings) > 1:
		var choices []string
		for _, at := range readings {
			choices = append(choices, at.Format(time.RFC3339Nano))
		}
		return readings[0], usageErrorf("%q is ambiguous: write %s", text, strings.Join(choices, " or "))
	case readings[0].After(now):
		return readings[0], usageErrorf("%s is in the future: check the time zone", text)
	}
	return readings[0].UTC(), nil
}

// readTime returns the moments that a text can mean. A date can mean its start or its end.
func readTime(text string, local *time.Location) []time.Time {
	text = strings.Replace(strings.Join(strings.Fields(strings.ToUpper(text)), " "), " ", "T", 1)
	if day, err := time.ParseInLocation(time.DateOnly, text, local); err == nil {
		return []time.Time{day, day.AddDate(0, 0, 1).Add(-time.Second)}
	}
	clock, zone, _ := strings.Cut(text, " ")
	offset, _, _ := strings.Cut(zone, " ") // a name may follow it
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02T15H"} {
		for _, suffix := range []string{"Z07:00", "Z0700", "Z07"} {
			if at, err := time.Parse(layout+suffix, clock+offset); err == nil {
				return []time.Time{at}
			}
		}
		if wall, err := time.Parse(layout, clock); err == nil {
			return readWallClock(wall, zone, local)
		}
	}
	return nil
}

// readWallClock returns the moments at which a clock shows a time, locally or in UTC. zone is an abbreviation or "". Those of
// other places are not unique, so they have no reading.
func readWallClock(wall time.Time, zone string, local *time.Location) (readings []time.Time) {
	for _, days := range []int{-1, 1} { // the offset may change on that day
		_, offset := wall.AddDate(0, 0, days).In(local).Zone()
		at := wall.Add(-time.Duration(offset) * time.Second).In(local)
		if name, actual := at.Zone(); actual == offset && (zone == "" || strings.EqualFold(zone, name)) {
			readings = append(readings, at)
		}
	}
	if zone == "" || zone == "UTC" || zone == "GMT" {
		readings = append(readings, wall)
	}
	return slices.CompactFunc(readings, time.Time.Equal)
}
