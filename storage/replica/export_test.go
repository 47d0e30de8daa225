package replica

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"
)

// Seeds is for the tests in package replica_test, which use packages that import this one.
var Seeds = seeds

// RunWithFaults injects random faults into a cluster while run is running, which must return once its context ends. choose
// returns a replica that may believe that it leads, or nil. Once the replicas are identical again, check gets the leader.
func RunWithFaults(t *testing.T, seed uint64, faults int, run func(ctx context.Context, choose func(*rand.Rand) *Group), check func(leader *Group) error) {
	simulate(t, func(c *cluster) {
		tr := &trial{cluster: c, rand: rand.New(rand.NewPCG(seed, 0))}
		c.found(voters("abc"))
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan struct{})
		go func() {
			defer close(done)
			run(ctx, func(r *rand.Rand) *Group { return tr.group(tr.chooseNode(r)) })
		}()
		defer func() { cancel(); <-done }()
		for range faults {
			time.Sleep(time.Second + randomDuration(tr.rand, 3*time.Second))
			tr.injectFault()
		}
		time.Sleep(2 * time.Second)
		tr.repair()
		cancel()
		<-done
		time.Sleep(10 * time.Second) // for paused replicas and abandoned batches
		c.expectIdentical()
		c.must(check(c.group(c.leader())))
	})
}
