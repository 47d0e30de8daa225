// Package schedule says which run of a function is due. It is pure: a schedule, the last run and the time go in, the next
// step comes out. Package node/cron does what it says.
//
// A slot is a moment at which a schedule wants one run. There is one rule for clocks that change: a slot comes when the
// clocks of its zone show its time, or a later one, for the first time. So a time that is skipped in spring comes at the
// change, and one that comes twice in autumn counts once. Schedules for every hour follow the hours that pass instead:
// they lose none in autumn, and have none to make up for in spring.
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
	_ "time/tzdata" // for machines that have no zones, like containers

	"github.com/netresearch/go-cron"

	"github.com/perigee-edge/perigee"
)

// Schedule is what a trigger with cron asks for. It does not change.
type Schedule struct {
	ID      string // the same for the same cron, zone and path
	Path    string
	spec    *cron.SpecSchedule // matches times in UTC, which stand for what clocks in zone show
	zone    *time.Location
	hourly  bool // it follows the hours that pass
	catchUp time.Duration
}

// Of returns the triggers of a manifest that are schedules.
func Of(m *perigee.Manifest) (list []perigee.Trigger) {
	for _, t := range m.On {
		if t.Kind() == perigee.TriggerCron {
			list = append(list, t)
		}
	}
	return list
}

// The fields of a crontab. As there, a day fits if it fits either of two fields that name days.
var parser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.DowOrDom | cron.StepWildcard | cron.StrictDays)

const everyHour = 1<<24 - 1

// quartzDay matches Quartz's day syntax, such as L, 5L, FRIL, 15W and MON#2.
var quartzDay = regexp.MustCompile(`(?i)#|\b(\d*|sun|mon|tue|wed|thu|fri|sat)(L|W|LW)\b`)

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

// Parse reads a trigger. The error says which of its keys is wrong, in a KeyError.
func Parse(t *perigee.Trigger) (*Schedule, error) {
	s := &Schedule{Path: cmp.Or(t.Path, "/"), catchUp: time.Duration(cmp.Or(t.CatchUp, perigee.DefaultCatchUp))}
	sum := sha256.Sum256([]byte(strings.Join(append(strings.Fields(t.Cron), cmp.Or(t.Zone, "UTC"), s.Path), " ")))
	s.ID = hex.EncodeToString(sum[:6])
	if strings.Contains(t.Cron, "=") { // the library would take a zone here, too
		return nil, &KeyError{"cron", errors.New("it names a zone: write that into the key zone")}
	}
	expr := Expand(t.Cron)
	if strings.HasPrefix(strings.TrimSpace(expr), "@") {
		return nil, &KeyError{"cron", fmt.Errorf("unknown shorthand %q: use @hourly, @daily, @weekly, @monthly or @yearly, or write minute, hour, day of month, month and day of week", t.Cron)}
	}
	if quartzDay.MatchString(expr) {
		return nil, &KeyError{"cron", errors.New(`L, W and # are not supported: schedule every candidate day, such as "0 0 28-31 * *", and check the date in the function`)}
	}
	parsed, err := parser.Parse(expr)
	if err != nil {
		return nil, &KeyError{"cron", fmt.Errorf(`%w: write minute, hour, day of the month, month and day of the week, like "30 2 * * *" for 2:30 each night`, err)}
	}
	s.spec = parsed.(*cron.SpecSchedule) // no other without descriptors
	s.spec.Location, s.spec.MaxSearchYears = time.UTC, 12
	s.hourly = s.spec.Hour&everyHour == everyHour
	if t.Zone == "Local" {
		return nil, &KeyError{"zone", errors.New(`each machine may mean another time by "Local": name a place, like "Europe/Berlin"`)}
	}
	if s.zone, err = time.LoadLocation(t.Zone); err != nil {
		return nil, &KeyError{"zone", fmt.Errorf(`%w: name a place as the IANA database does, like "Europe/Berlin"`, err)}
	}
	if s.spec.Next(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return nil, &KeyError{"cron", fmt.Errorf("%q never comes: no month that it names has such a day", t.Cron)}
	}
	return s, nil
}

// KeyError is what is wrong with a key of a trigger.
type KeyError struct {
	Key string
	Err error
}

func (e *KeyError) Error() string { return e.Key + ": " + e.Err.Error() }

// Unwrap returns the error without its key.
func (e *KeyError) Unwrap() error { return e.Err }

// Next returns the first slot after t, by the clocks of the zone; the zero time if there is none in years.
func (s *Schedule) Next(t time.Time) time.Time {
	if s.hourly {
		return s.nextHourly(t.In(s.zone))
	}
	for shown := clock(t.In(s.zone)); ; {
		if shown = s.spec.Next(shown); shown.IsZero() {
			return shown
		}
		if slot := s.first(shown); slot.After(t) {
			return slot
		}
	}
}

// clock returns what a clock shows at t, as if that were UTC.
func clock(t time.Time) time.Time {
	_, offset := t.Zone()
	return t.Add(time.Duration(offset) * time.Second).UTC()
}

// nextHourly takes each time between two changes of the clocks by itself.
func (s *Schedule) nextHourly(t time.Time) time.Time {
	for from := clock(t); ; {
		shown := s.spec.Next(from)
		if shown.IsZero() {
			return shown
		}
		_, offset := t.Zone()
		slot := shown.Add(-time.Duration(offset) * time.Second)
		_, change := t.ZoneBounds()
		if change.IsZero() || slot.Before(change) {
			return slot.In(s.zone)
		}
		t = change
		from = clock(t).Add(-time.Second) // what is due at the change itself counts
	}
}

// first returns when clocks show a time, or a later one, for the first time.
func (s *Schedule) first(shown time.Time) time.Time {
	const day = 24 * time.Hour // clocks don't change twice within two
	var before time.Time
	for i, near := range []time.Time{shown.Add(-day), shown.Add(day)} {
		_, offset := near.In(s.zone).Zone()
		t := shown.Add(-time.Duration(offset) * time.Second).In(s.zone)
		if clock(t).Equal(shown) {
			return t
		}
		if i == 0 {
			before = t
		}
	}
	change, _ := before.ZoneBounds() // they skip it
	return change.In(s.zone)
}

// Run is what is noted of a slot.
type Run struct {
	Slot   time.Time      `json:"slot"`
	Node   perigee.NodeID `json:"node"`  // the sender of the request
	Began  time.Time      `json:"began"` // when the last try was sent
	Seen   time.Time      `json:"seen"`  // when it was last known to go on
	Ended  time.Time      `json:"ended,omitzero"`
	Status int            `json:"status,omitempty"` // the response's; 0 = there was none
	Tries  int            `json:"tries"`
}

// Lease is how long a run that nobody has heard of counts as one that goes on. Who runs it says so much more often.
const Lease = 30 * time.Second

// Step is what to do next.
type Step struct {
	Slot time.Time // to run now; zero = none
	Wait time.Time // until when there is nothing to do, if Slot is zero; zero = for ever
}

// Step says what to do at now, if last is the last slot that was begun (nil = none was), and the schedule holds since then.
//
// Runs of a schedule don't overlap. Of slots that were missed, the last one runs, unless it is too old. A run that
// nobody ended, or that was answered with 503, is tried again for the same time.
func (s *Schedule) Step(last *Run, since, now time.Time) Step {
	oldest := now.Add(-s.catchUp)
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

// Event returns the header fields of the request for a slot: a CloudEvent in binary mode (HTTP binding 1.0). Its id is the
// same whenever the request is repeated.
func Event(function, id string, slot time.Time) http.Header {
	at := slot.Format(time.RFC3339Nano)
	return http.Header{
		"Ce-Specversion": {"1.0"}, "Ce-Type": {"dev.perigee.cron"}, "Ce-Source": {"/functions/" + function + "/cron/" + id},
		"Ce-Id": {function + "/" + id + "/" + at}, "Ce-Time": {at},
	}
}
