package trigger

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestPauseFollowsAQueueWhoseNameGainsOrLosesItsSuffix(t *testing.T) {
	for _, c := range []struct {
		kind, target, queue string
		want                bool
	}{
		{perigee.TriggerQueue, "", "mail", true},
		{perigee.TriggerQueue, "mail", "mail", true},
		{perigee.TriggerQueue, "mail", "mail-slow", false},
		{perigee.TriggerCron, "", "mail", false},
		{perigee.TriggerQueue, "webhook:a:b", "webhook:a:b~01", true},
		{perigee.TriggerQueue, "webhook:a:b~01", "webhook:a:b", true},
		{perigee.TriggerQueue, "webhook:a:b~01", "webhook:a:b~02", false},
	} {
		pause := perigee.Pause{Kind: c.kind, Target: c.target}
		if got := (Trigger{QueueName: c.queue}).CoveredBy(pause); got != c.want {
			t.Errorf("a pause of %s covers the queue %s: %v, want %v", pause.Subject(), c.queue, got, c.want)
		}
	}
}

func TestResumingOneTriggerLeavesTheOthersPaused(t *testing.T) {
	triggers := FromManifest(&perigee.Manifest{On: []perigee.Trigger{
		{Cron: "@daily", Path: "/a"},
		{Cron: "@hourly", Path: "/a"},
		{Cron: "@weekly", Path: "/b"},
		{Queue: "mail"},
		{Queue: "sms"},
	}})
	// A pause is written as KIND:TARGET.
	parse := func(text string) (pauses []perigee.Pause) {
		for _, word := range strings.Fields(text) {
			kind, target, _ := strings.Cut(word, ":")
			pauses = append(pauses, perigee.Pause{Kind: kind, Target: target})
		}
		return pauses
	}

	for _, c := range []struct{ active, resume, begin, end string }{
		{"queue: cron:", "queue:mail", "queue:sms", "queue:"},
		{"queue: queue:sms queue:mail", "queue:mail", "", "queue: queue:mail"},
		{"queue:mail queue:removed cron:", "queue:", "", "queue:mail queue:removed"},
		{"queue:removed", "queue:removed", "", "queue:removed"},
		{"queue:", "queue:typo", "", ""},
		{"cron:", "cron:/b", "cron:/a", "cron:"},
		{"cron:", "cron:@daily", "cron:@hourly cron:/b", "cron:"},
		{"cron:/a", "cron:@daily", "cron:@hourly", "cron:/a"},
		{"cron:@weekly", "cron:/b", "", "cron:@weekly"},
	} {
		begin, end, err := PlanResume(triggers, parse(c.active), parse(c.resume)[0])
		if err != nil || !slices.Equal(begin, parse(c.begin)) || !slices.Equal(end, parse(c.end)) {
			t.Errorf("%+v: begins %v and ends %v, %v", c, begin, end, err)
		}
	}
}
