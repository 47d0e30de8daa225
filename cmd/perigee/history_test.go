package main

import (
	"testing"
	"time"
)

func TestParseTimeBoundAcceptsAgesDatesAndTimestamps(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.FixedZone("", 2*60*60))
	for input, want := range map[string]string{
		"90m":                  "2026-03-10 08:30:00",
		"7d":                   "2026-03-03 10:00:00",
		"2026-03-01":           "2026-02-28 22:00:00",
		"2026-03-01 14:30":     "2026-03-01 12:30:00",
		"2026-03-01T14:30:05Z": "2026-03-01 14:30:05",
	} {
		if got, err := parseTimeBound(input, now); err != nil || got.UTC().Format(time.DateTime) != want {
			t.Errorf("%s: got %v, %v; want %s UTC", input, got, err, want)
		}
	}
	for _, input := range []string{"yesterday", "-1h", "-1d", "7", "2026-13-01"} {
		if got, err := parseTimeBound(input, now); err == nil {
			t.Errorf("%s was accepted as %v", input, got)
		}
	}
}
