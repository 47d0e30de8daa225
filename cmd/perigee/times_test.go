package main

import (
	"strings"
	"testing"
	"time"
)

func TestAtAcceptsPrintedTimesAndRefusesAmbiguousOnes(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	at := time.Date(2026, 10, 25, 0, 30, 0, 0, time.UTC) // Berlin has 02:30 twice on this day
	now := at.AddDate(0, 0, 7).In(berlin)
	for _, layout := range []string{minuteLayout, secondLayout, milliLayout, time.RFC3339Nano, "2006-01-02 15:04:05 MST", "2006-01-02 15:04 MST", "2006-01-02 15:04:05 -0700 MST"} {
		for _, text := range []string{at.Format(layout), at.In(berlin).Format(layout)} {
			if got, err := parsePastTime(text, now); err != nil || !got.Equal(at) {
				t.Errorf("%s: got %v, %v", text, got, err)
			}
		}
	}
	if got, err := parsePastTime("2026-10-25 00:30:00", now.UTC()); err != nil || !got.Equal(at) {
		t.Errorf("without a zone on a machine in UTC: got %v, %v", got, err)
	}
	for text, want := range map[string]string{
		"2026-01-31 09:00:00":  "write 2026-01-31T09:00:00+01:00 or 2026-01-31T09:00:00Z",
		"2026-10-25 02:30":     "write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00 or",
		"2026-01-31":           "write 2026-01-31T00:00:00+01:00 or 2026-01-31T23:59:59+01:00",
		"2026-01-31 09:00 IST": "invalid point",
		"2026-01-31 09:00 PM":  "invalid point",
		"2027-01-31 09:00Z":    "in the future",
	} {
		if got, err := parseRestorePoint(text, now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, %v; want %q", text, got, err, want)
		}
	}
}
