package group

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyFrequentAndLastingWriteFailuresAreReported(t *testing.T) {
	for name, c := range map[string]struct {
		writes   string // x fails, . succeeds, c is canceled
		interval time.Duration
		want     bool
	}{
		"14 of 16":    {"xxxx.xxxxxx.xxxx", time.Second, true},
		"rare writes": {"..xxx", 30 * time.Second, true},
		"busy store":  {strings.Repeat("xxx.", 500), 10 * time.Millisecond, true},
		"too few":     {"xx", 30 * time.Second, false},
		"a minority":  {strings.Repeat("x...", 10), time.Second, false},
		"a failover":  {strings.Repeat("x", 50), 100 * time.Millisecond, false},
		"recovered":   {"xxxxxxxxxxxxxxxx.........", time.Second, false},
		"closed tabs": {"cccccccccccccccc", time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var o WriteOutcomes
			canceled, cancel := context.WithCancel(t.Context())
			cancel()
			for _, write := range c.writes {
				ctx, err := t.Context(), errors.New("no room")
				switch write {
				case '.':
					err = nil
				case 'c':
					ctx = canceled
				}
				o.Record(ctx, StoreName{Function: function}, err)
				time.Sleep(c.interval)
			}

			if got := o.Failing(time.Now()); (got != nil) != c.want {
				t.Errorf("%s: %+v", name, got)
			}
			if got := o.Failing(time.Now().Add(time.Minute)); got != nil {
				t.Errorf("%s, a minute later: %+v", name, got)
			}
		})
	}
}
