package replica

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// A member misses some values, and catches up over a slow link while the leader serves reads.
func TestLaggingMemberIsSentEachMissedEntryOnce(t *testing.T) {
	scale, worst := 1, 0.0
	if os.Getenv("PERIGEE_FIGURES") != "" {
		scale = 8
	}
	for _, values := range []int{1, 16} {
		simulate(t, func(c *cluster) {
			missed := scale * 500_000
			c.found(voters("abc"))
			c.stop("c")
			time.Sleep(2 * silenceTimeout)
			for i := range values {
				c.put(strconv.Itoa(i), strings.Repeat("x", missed/values))
			}
			c.setLinks("a", "c", link{delay: 20 * time.Millisecond, bulkDelay: 500 * time.Millisecond})
			before := c.carried.Load()
			c.start("c")
			for c.status("c").Applied < c.status("a").Applied {
				if _, err := c.read("a", "other", time.Second); err != nil {
					c.t.Fatal(err)
				}
				time.Sleep(50 * time.Millisecond)
			}
			c.expectIdentical()
			worst = max(worst, float64(c.carried.Load()-before)/float64(missed))
		})
	}
	if scale > 1 {
		fmt.Printf("FIGURE state_catch_up_sent_vs_missed %.3f\n", worst)
	}
	if worst > 1.3 {
		t.Errorf("catching up sent %.1f times the bytes that were missed", worst)
	}
}
