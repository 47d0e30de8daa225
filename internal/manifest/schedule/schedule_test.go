package schedule

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func parse(t *testing.T, spec, zone string) *Schedule {
	t.Helper()
	s, err := Parse(&perigee.Trigger{Cron: spec, Zone: zone, Path: "/x"})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func at(t *testing.T, s string) time.Time {
	t.Helper()
	v, err := time.Parse(time.RFC3339, s)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// A time that is skipped in spring runs at the change, and one that repeats in autumn runs once. Hourly schedules
// follow elapsed time.
func TestTimesSkippedOrRepeatedByDaylightSavingRunOnce(t *testing.T) {
	for _, c := range []struct{ spec, zone, from, want string }{
		{"30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00+01:00", "2026-03-29T03:00:00+02:00 2026-03-30T02:30:00+02:00"},
		{"*/30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00+01:00", "2026-03-29T03:00:00+02:00 2026-03-30T02:00:00+02:00"},
		{"0 2,3 * * *", "Europe/Berlin", "2026-03-28T12:00:00+01:00", "2026-03-29T03:00:00+02:00 2026-03-30T02:00:00+02:00"},
		{"30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00+02:00", "2026-10-25T02:30:00+02:00 2026-10-26T02:30:00+01:00"},
		{"30 2 * * *", "Europe/Berlin", "2026-10-25T02:10:00+01:00", "2026-10-26T02:30:00+01:00"},
		{"30 * * * *", "Europe/Berlin", "2026-03-29T01:00:00+01:00", "2026-03-29T01:30:00+01:00 2026-03-29T03:30:00+02:00"},
		{"0 * * * *", "Europe/Berlin", "2026-03-29T01:00:00+01:00", "2026-03-29T03:00:00+02:00 2026-03-29T04:00:00+02:00"},
		{"30 * * * *", "Europe/Berlin", "2026-10-25T02:00:00+02:00", "2026-10-25T02:30:00+02:00 2026-10-25T02:30:00+01:00 2026-10-25T03:30:00+01:00"},
		{"30 2 * * *", "", "2026-03-28T12:00:00+01:00", "2026-03-29T02:30:00Z 2026-03-30T02:30:00Z"},
		{"0 0 * * *", "Pacific/Apia", "2011-12-29T12:00:00-10:00", "2011-12-31T00:00:00+14:00 2012-01-01T00:00:00+14:00"},
		{"0 12 29 2 *", "", "2026-01-01T00:00:00Z", "2028-02-29T12:00:00Z"},
		{"0 0 13 * 5", "", "2026-02-10T00:00:00Z", "2026-02-13T00:00:00Z 2026-02-20T00:00:00Z"},
	} {
		s, now := parse(t, c.spec, c.zone), at(t, c.from)
		for want := range strings.FieldsSeq(c.want) {
			if now = s.Next(now); now.Format(time.RFC3339) != want {
				t.Errorf("%q in %q after %s: %s, want %s", c.spec, c.zone, c.from, now.Format(time.RFC3339), want)
			}
		}
	}
}

// TestNightlyScheduleRunsOncePerDay steps through two years at irregular intervals, including daylight saving changes.
func TestNightlyScheduleRunsOncePerDay(t *testing.T) {
	for _, zone := range []string{"Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Asia/Kolkata"} {
		s := parse(t, "30 2 * * *", zone)
		now, end := at(t, "2020-01-01T00:00:00Z"), at(t, "2022-01-01T00:00:00Z")
		since, runs, days := now, 0, int(end.Sub(now).Hours()/24)
		var last *Run
		for i := 0; now.Before(end); now, i = now.Add(time.Duration(11+i%17)*time.Minute), i+1 {
			step := s.Step(last, since, now)
			if step.Slot.IsZero() {
				continue
			}
			if last != nil && !step.Slot.After(last.Slot) {
				t.Fatalf("%s: %s after %s", zone, step.Slot, last.Slot)
			}
			runs, last = runs+1, &Run{Slot: step.Slot, Ended: now}
		}
		if runs != days {
			t.Errorf("%s: %d runs in %d days", zone, runs, days)
		}
	}
}

// Only the latest of several missed slots runs, unless it is too old or another run is in progress. An interrupted run
// is repeated.
func TestOnlyLatestMissedRunStartsAndRunsNeverOverlap(t *testing.T) {
	s, noon := parse(t, "*/10 * * * *", ""), at(t, "2026-05-01T12:00:00Z")
	after := func(m int) time.Time { return noon.Add(time.Duration(m) * time.Minute) }
	for _, c := range []struct {
		what       string
		last       *Run
		since, now time.Time
		slot, wait time.Time
	}{
		{"a new schedule waits", nil, after(1), after(2), time.Time{}, after(10)},
		{"its time is here", nil, after(1), after(10), after(10), time.Time{}},
		{"it ran", &Run{Slot: after(10), Ended: after(11)}, after(1), after(11), time.Time{}, after(20)},
		{"three were missed", &Run{Slot: after(10), Ended: after(11)}, after(1), after(45), after(40), time.Time{}},
		{"one goes on", &Run{Slot: after(10), Seen: after(20)}, after(1), after(20), time.Time{}, after(20).Add(Lease)},
		{"one was cut off", &Run{Slot: after(10), Seen: after(20)}, after(1), after(21), after(10), time.Time{}},
		{"one was cut off long ago", &Run{Slot: after(10), Seen: after(20)}, after(1), after(75), after(70), time.Time{}},
	} {
		if got := s.Step(c.last, c.since, c.now); !got.Slot.Equal(c.slot) || !got.Wait.Equal(c.wait) {
			t.Errorf("%s: %v, want slot %v, wait %v", c.what, got, c.slot, c.wait)
		}
	}
	night := parse(t, "30 2 * * *", "")
	if got := night.Step(nil, noon.AddDate(0, 0, -3), noon); !got.Slot.IsZero() {
		t.Errorf("a run of 2:30 begins at noon: %v", got)
	}
}

func TestInvalidSchedulesAreRejected(t *testing.T) {
	for _, c := range []struct{ spec, zone, key, text string }{
		{"30 2 31 2 *", "", "cron", "never occurs"},
		{"0 0 31 4,6 *", "", "cron", "never occurs"},
		{"30 2 * *", "", "cron", "minute, hour"},
		{"", "", "cron", "minute, hour"},
		{"61 2 * * *", "", "cron", "minute, hour"},
		{"0 0 L * *", "", "cron", "check the date in the function"},
		{"@every 5s", "", "cron", "minute, hour"},
		{"TZ=0 30 2 * * *", "", "cron", "the key zone"},
		{"30 2 * * *", "Europe/Bärlin", "zone", "IANA"},
		{"30 2 * * *", "Local", "zone", "each machine"},
	} {
		_, err := Parse(&perigee.Trigger{Cron: c.spec, Zone: c.zone})
		var k *KeyError
		if !errors.As(err, &k) || k.Key != c.key || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%q in %q: %v", c.spec, c.zone, err)
		}
	}
}

func TestCronShorthandsAndNamesParse(t *testing.T) {
	for expr, want := range map[string]string{
		"@hourly": "2026-05-01T13", "*/60 * * * *": "2026-05-01T13", "@Daily": "2026-05-02T00", "0 */24 * * *": "2026-05-02T00",
		"@weekly": "2026-05-03T00", "@monthly": "2026-06-01T00", "@yearly": "2027-01-01T00", "0 0 1 */12 *": "2027-01-01T00",
		"0 0 * JUL WED": "2026-07-01T00",
	} {
		if got := parse(t, expr, "").Next(at(t, "2026-05-01T12:10:00Z")); !got.Equal(at(t, want+":00:00Z")) {
			t.Errorf("%s: next run at %v, want %s", expr, got, want)
		}
	}
}
