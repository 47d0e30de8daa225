package replica

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// lacks reports whether a node has files, and none of them contains a text.
func (c *cluster) lacks(name, text string) bool {
	paths, _ := filepath.Glob(filepath.Join(c.dir, name, "*", "*", "*"))
	for _, path := range paths {
		if data, _ := os.ReadFile(path); bytes.Contains(data, []byte(text)) {
			return false
		}
	}
	return len(paths) > 0
}

// createAndEraseTenant stores a text in a new tenant, and returns the index of its deletion.
func (c *cluster) createAndEraseTenant(text string) uint64 {
	page := make([]byte, store.PageSize)
	copy(page, text)
	creation := &store.PageChange{Reset: true, Pages: 1, Diff: store.Diff(nil).Append(0, make([]byte, store.PageSize), page)}
	for _, change := range []*store.PageChange{creation, {Reset: true}} {
		op := store.Op{Kind: store.OpCommitPages, Bucket: store.ObjectDatabase("sql:tenants", store.ObjectID{}), Pages: change}
		_, err := c.propose("a", silenceTimeout, command(op))
		c.must(err)
	}
	return c.status("a").Applied
}

// The backup always lacks the latest deletion, so an erasure that waited for it would never start.
func TestErasureKeepsUpWithConstantDeletions(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(Target{Voters: nodes("abc"), Leader: "a"})
		backup := c.group("a").HoldLog()
		first := c.createAndEraseTenant("secret")
		if c.lacks("a", "secret") || c.group("a").Erased() >= first {
			c.t.Fatal("the tenant was erased before the backup had it")
		}

		for saved := first; c.status("a").Applied < first+40; time.Sleep(erasureDelay / 4) {
			backup.Move(saved)
			saved = c.createAndEraseTenant("later")
		}
		for _, name := range []string{"a", "b", "c"} {
			if erased := c.group(name).Erased(); erased < first || !c.lacks(name, "secret") {
				c.t.Errorf("%s has erased up to %d, and still has the tenant that was deleted at %d", name, erased, first)
			}
		}
	})
}

func TestReadReplicaErasesTenantWithoutNewCopy(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		c.put("k", "public")
		r := c.host("b").NewReadReplica()
		defer r.Erase()
		follow := func() {
			from, err := r.Position(c.t.Context())
			c.must(err)
			var feed bytes.Buffer
			c.must(c.group("a").Feed(c.t.Context(), from, &feed, time.Millisecond))
			c.must(r.Follow(&feed))
		}

		follow()
		deleted := c.createAndEraseTenant("secret")
		follow()
		if _, applied := r.Progress(); applied != deleted || !c.lacks("b", "secret") || c.lacks("b", "public") {
			c.t.Errorf("the read replica is at %d of %d, or has other data than the bucket", applied, deleted)
		}
	})
}

// A member is down, so the others would keep the value in their logs. Another one restarts before it has erased anything.
func TestDroppedBucketIsErasedOnAllMembers(t *testing.T) {
	simulate(t, func(c *cluster) {
		erased := func(name string) func() bool { return func() bool { return c.lacks(name, "secret") } }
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
