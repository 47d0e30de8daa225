package triggerset

import (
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
