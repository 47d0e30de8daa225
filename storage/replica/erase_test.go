package replica

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/storage/store"
)

// A member is down, so the others would keep the value in their logs. Another one restarts before it has erased anything.
func TestDroppedBucketIsErasedOnAllMembers(t *testing.T) {
	simulate(t, func(c *cluster) {
		erased := func(name string) func() bool {
			return func() bool {
				paths, _ := filepath.Glob(filepath.Join(c.dir, name, "*", "*", "*"))
				for _, path := range paths {
					if data, _ := os.ReadFile(path); bytes.Contains(data, []byte("secret")) {
						return false
					}
				}
				return len(paths) > 0
			}
		}
		c.found(Target{Voters: nodes("abc"), Leader: "a"})
		c.put("first", "secret")
		c.expectIdentical()
		c.stop("c")
		c.put("second", strings.Repeat("secret", 2000))
		if erased("a")() {
			c.t.Fatal("the value is not in the files")
		}
		_, err := c.propose("a", silenceTimeout, command(store.Op{Kind: store.OpDrop, Bucket: testBucket}, store.Op{Kind: store.OpSweep}))
		c.must(err)
		c.await("b has applied the deletion", func() bool { return c.status("b").Applied == c.status("a").Applied })
		c.stop("b")
		c.start("b")
		c.await("a has erased the bucket", erased("a"))
		c.await("b has erased the bucket", erased("b"))
		c.start("c")
		c.await("c has erased the bucket", erased("c"))
		c.put("k", "later")
		c.expectIdentical()
	})
}
