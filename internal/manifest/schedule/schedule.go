// Package schedule parses cron triggers and decides which run is due. It does no I/O; package node/trigger/cron performs
// the runs.
//
// A slot is a point in time at which a schedule calls for one run. Daylight saving time follows one rule: a slot
// occurs when the wall clock first shows its time or a later one. A time that is skipped in spring therefore
// occurs at the transition, and a time that repeats in autumn occurs once. Schedules that match every hour
// follow elapsed time instead, so a transition neither adds nor removes a run.
package schedule

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"
	_ "time/tzdata" // for machines without a time zone database, such as containers

	"github.com/netresearch/go-cron"

	"github.com/perigee-edge/perigee"
)

// Schedule is a parsed cron trigger. It is immutable.
type Schedule struct {
	ID               string // a hash of the expression, zone and path
	Path             string
	spec             *cron.SpecSchedule // matches wall-clock times of zone, expressed as UTC
	zone             *time.Location
	matchesEveryHour bool // matches every hour, and therefore follows elapsed time
	catchUpWindow    time.Duration
}

// cronParser accepts the five crontab fields. As in a crontab, a day matches if either day field matches.
var cronParser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.DowOrDom | cron.StepWildcard | cron.StrictDays)

const allHoursMask = 1<<24 - 1

// quartzDayPattern matches Quartz's day syntax, such as L, 5L, FRIL, 15W and MON#2.
var quartzDayPattern = regexp.MustCompile(`(?i)#|\b(\d*|sun|mon|tue|wed|thu|fri|sat)(L|W|LW)\b`)

var shorthands = map[string]string{
	"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
	"@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
}

// Expand replaces crontab shorthands such as @daily, and steps that span a whole field such as */60, with
// plain fields. It returns any other expression unchanged.
func Expand(expr string) string {
	if plain, ok := shorthands[strings.ToLower(strings.TrimSpace(expr))]; ok {
		return plain
	}
	fields := strings.Fields(expr)
	for _, whole := range []struct {
		field       int
		step, first string
	}{{0, "*/60", "0"}, {1, "*/24", "0"}, {3, "*/12", "1"}} {
		if whole.field < len(fields) && fields[whole.field] == whole.step {
			fields[whole.field] = whole.first
			expr = strings.Join(fields, " ")
		}
	}
	return expr
}

// Parse parses a cron trigger. An error is a *KeyError.
func Parse(t *perigee.Trigger) (*Schedule, error) {
	s := &Schedule{Path: cmp.Or(t.Path, "/"), catchUpWindow: time.Duration(cmp.Or(t.CatchUp, perigee.DefaultCatchUp))}
	sum := sha256.Sum256([]byte(strings.Join(append(strings.Fields(t.Cron), cmp.Or(t.Zone, "UTC"), s.Path), " ")))
	s.ID = hex.EncodeToString(sum[:6])
	if strings.Contains(t.Cron, "=") { // the library would accept a TZ= prefix
		return nil, &KeyError{"cron", errors.New("the expression contains a time zone: move it to the key zone")}
	}
	expr := Expand(t.Cron)
	if strings.HasPrefix(strings.TrimSpace(expr), "@") {
		return nil, &KeyError{"cron", fmt.Errorf("unknown shorthand %q: use @hourly, @daily, @weekly, @monthly or @yearly, or write minute, hour, day of month, month and day of week", t.Cron)}
	}
	if quartzDayPattern.MatchString(expr) {
		return nil, &KeyError{"cron", errors.New(`the characters L, W and # are not supported: schedule every candidate day, such as "0 0 28-31 * *", and check the date in the function`)}
	}
	parsed, err := cronParser.Parse(expr)
	if err != nil {
		return nil, &KeyError{"cron", fmt.Errorf(`%w: write minute, hour, day of the month, month and day of the week, like "30 2 * * *" for 2:30 each night`, err)}
	}
	s.spec = parsed.(*cron.SpecSchedule) // the only type when descriptors are disabled
	s.spec.Location, s.spec.MaxSearchYears = time.UTC, 12
	s.matchesEveryHour = s.spec.Hour&allHoursMask == allHoursMask
	if t.Zone == "Local" {
		return nil, &KeyError{"zone", errors.New(`"Local" can differ on each machine: use an IANA time zone such as "Europe/Berlin"`)}
	}
	if s.zone, err = time.LoadLocation(t.Zone); err != nil {
		return nil, &KeyError{"zone", fmt.Errorf(`%w: use an IANA time zone such as "Europe/Berlin"`, err)}
	}
	if s.spec.Next(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return nil, &KeyError{"cron", fmt.Errorf("%q never occurs: none of its months has that day", t.Cron)}
	}
	return s, nil
}

// KeyError reports an invalid value for a manifest key of a trigger.
type KeyError struct {
	Key string
	Err error
}

func (e *KeyError) Error() string { return e.Key + ": " + e.Err.Error() }

// Unwrap returns the error without its key.
func (e *KeyError) Unwrap() error { return e.Err }

// Next returns the first slot after t, in the schedule's zone. It returns the zero time if there is none within
// 12 years.
func (s *Schedule) Next(t time.Time) time.Time {
	if s.matchesEveryHour {
		return s.nextByElapsedTime(t.In(s.zone))
	}
	for wall := wallClock(t.In(s.zone)); ; {
		if wall = s.spec.Next(wall); wall.IsZero() {
			return wall
		}
		if slot := s.firstOccurrence(wall); slot.After(t) {
			return slot
		}
	}
}

// wallClock returns the wall-clock time of t, expressed as UTC.
func wallClock(t time.Time) time.Time {
	_, offset := t.Zone()
	return t.Add(time.Duration(offset) * time.Second).UTC()
}

// nextByElapsedTime searches each period between two zone transitions separately.
func (s *Schedule) nextByElapsedTime(t time.Time) time.Time {
	for from := wallClock(t); ; {
		wall := s.spec.Next(from)
		if wall.IsZero() {
			return wall
		}
		_, offset := t.Zone()
		slot := wall.Add(-time.Duration(offset) * time.Second)
		_, change := t.ZoneBounds()
		if change.IsZero() || slot.Before(change) {
			return slot.In(s.zone)
		}
		t = change
		from = wallClock(t).Add(-time.Second) // include a slot at the transition itself
	}
}

// firstOccurrence returns the instant at which the wall clock first shows the given time or a later one.
func (s *Schedule) firstOccurrence(wall time.Time) time.Time {
	const day = 24 * time.Hour // transitions are more than two days apart
	var before time.Time
	for i, near := range []time.Time{wall.Add(-day), wall.Add(day)} {
		_, offset := near.In(s.zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(s.zone)
		if wallClock(t).Equal(wall) {
			return t
		}
		if i == 0 {
			before = t
		}
	}
	change, _ := before.ZoneBounds() // the transition skips this wall-clock time
	return change.In(s.zone)
}

// Run records the execution of one scheduled time (slot) of a cron trigger.
type Run struct {
	Slot   time.Time      `json:"slot"`
	Node   perigee.NodeID `json:"node"`  // the node that sent the request
	Began  time.Time      `json:"began"` // start of the last attempt
	Seen   time.Time      `json:"seen"`  // last heartbeat
	Ended  time.Time      `json:"ended,omitzero"`
	Status int            `json:"status,omitempty"` // HTTP status, or 0 without a response
	Tries  int            `json:"tries"`
}

// Lease is how long after its last heartbeat a run is considered to be in progress.
const Lease = 30 * time.Second

// Step is the next action for a schedule.
type Step struct {
	Slot time.Time // the slot to run now, if not zero
	Wait time.Time // otherwise, when to check again; zero means never
}

// Step returns the next action at the time now. last is the most recently started run. If it is nil, the
// schedule starts at since.
//
// Runs of a schedule never overlap. Of several missed slots, only the latest runs, and only within the catch-up
// window. A run that was interrupted or got a 503 response is retried for the same slot.
func (s *Schedule) Step(last *Run, since, now time.Time) Step {
	oldest := now.Add(-s.catchUpWindow)
	if last != nil {
		since = last.Slot
		if last.Ended.IsZero() {
			if free := last.Seen.Add(Lease); free.After(now) {
				return Step{Wait: free}
			}
			if last.Slot.After(oldest) {
				return Step{Slot: last.Slot}
			}
		}
	}
	if since.Before(oldest) {
		since = oldest
	}
	var due time.Time
	next := s.Next(since)
	for ; !next.IsZero() && !next.After(now); next = s.Next(next) {
		due = next
	}
	if !due.IsZero() {
		return Step{Slot: due}
	}
	return Step{Wait: next}
}

// Event returns the request headers for a slot, as a CloudEvent in binary mode (HTTP binding 1.0). The event's
// ID is the same for every retry.
func Event(function, id string, slot time.Time) http.Header {
	at := slot.Format(time.RFC3339Nano)
	return http.Header{
		"Ce-Specversion": {"1.0"}, "Ce-Type": {"dev.perigee.cron"}, "Ce-Source": {"/functions/" + function + "/cron/" + id},
		"Ce-Id": {function + "/" + id + "/" + at}, "Ce-Time": {at},
	}
}
