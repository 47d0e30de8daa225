package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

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

// parseTimeBound parses the age, date or time of --since and --until. It returns the zero time for "".
func parseTimeBound(s string, now time.Time) (time.Time, error) {
	if s == "" {
		return time.Time{}, nil
	}
	if age, err := time.ParseDuration(s); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	if number, ok := strings.CutSuffix(s, "d"); ok {
		if days, err := strconv.ParseUint(number, 10, 16); err == nil {
			return now.AddDate(0, 0, -int(days)), nil
		}
	}
	for _, layout := range []string{time.RFC3339, time.DateOnly, "2006-01-02T15:04:05", "2006-01-02T15:04"} {
		if t, err := time.ParseInLocation(layout, strings.Replace(s, " ", "T", 1), now.Location()); err == nil {
			return t, nil
		}
	}
	if readings := readTime(s, now.Location()); len(readings) == 1 {
		return readings[0], nil
	}
	return time.Time{}, fmt.Errorf("invalid time %.40q: use an age such as 90m or 7d, a date such as 2026-03-01, or a time such as \"2026-03-01 14:30\"", s)
}

// acceptDays lets a duration flag take days, as the manifest does.
func acceptDays(f *pflag.Flag) {
	if f.Value.Type() == "duration" {
		f.Value = durationValue{f.Value}
		f.DefValue = f.Value.String()
	}
}

type durationValue struct{ pflag.Value }

func (v durationValue) Set(text string) error {
	if d := new(perigee.Duration); d.UnmarshalText([]byte(text)) == nil {
		text = time.Duration(*d).String()
	}
	return v.Value.Set(text)
}

// String writes zero in the form that the help does not show as a default.
func (v durationValue) String() string {
	if text := v.Value.String(); text != "0s" {
		return text
	}
	return "0"
}
