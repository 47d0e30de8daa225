package group

import (
	"testing"
	"time"
)

func TestAgeOfACopyCountsTheClockThatHasAdvancedMore(t *testing.T) {
	now := currentInstant()
	for name, i := range map[string]instant{
		"the machine was suspended":   {now.monotonic, now.wall.Add(-time.Hour)},
		"the wall clock was set back": {now.monotonic.Add(-time.Hour), now.wall.Add(time.Hour)},
	} {
		if age := i.age(); age < 59*time.Minute {
			t.Errorf("%s: the age is %v", name, age)
		}
	}
	if now.wall != now.wall.Round(0) {
		t.Error("the wall clock has a monotonic reading, which time.Since would use instead")
	}
}
