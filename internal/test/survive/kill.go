package survive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/launch"
)

// KillResult is the result of KillNode.
type KillResult struct {
	Kills        int
	Acked        int // acknowledged writes
	Lost         int // acknowledged writes that were lost
	Failures     []string
	StartupTimes []time.Duration // sorted times from process start until the admin socket responds
}

const (
	concurrentWriters = 3
	regionsPerWriter  = 8
	maxKillDelay      = 150 * time.Millisecond
	startTimeout      = 30 * time.Second
)

// KillNode runs a real node in dir and kills it n times at random moments, during writes or startup. After each
// restart, it checks that all acknowledged writes survived.
func KillNode(ctx context.Context, perigee, dir string, seed uint64, n int, log io.Writer) (KillResult, error) {
	k := &killTest{
		nodeProcess: nodeProcess{program: perigee, dir: dir, region: "fra", log: log},
		rng:         rand.New(rand.NewPCG(seed, 0)),
		acked:       map[string]int{},
	}
	if err := k.initCluster(ctx); err != nil {
		return k.KillResult, err
	}
	// On a busy machine every kill may come before the first acknowledgment, which would test nothing.
	for k.KillResult.Kills < n || (k.Acked == 0 && k.KillResult.Kills < 10*n) {
		if err := k.round(ctx); err != nil {
			return k.KillResult, fmt.Errorf("after %d kills: %w", k.KillResult.Kills, err)
		}
	}
	slices.Sort(k.StartupTimes)
	return k.KillResult, nil
}

type killTest struct {
	KillResult
	nodeProcess
	rng *rand.Rand

	mu              sync.Mutex     // guards the fields below
	attemptedWrites int            // attempted writes; each stores its sequence number as a region's latitude
	acked           map[string]int // last acknowledged write per region
}

// round starts the node, writes to it and kills it. Every fourth kill happens during startup.
func (k *killTest) round(ctx context.Context) error {
	began := time.Now()
	p, err := launch.Start(k.node().Server(ctx))
	if err != nil {
		return err
	}
	kill := func() {
		p.Kill()
		k.KillResult.Kills++
	}
	if k.rng.IntN(4) == 0 && len(k.StartupTimes) > 0 {
		time.Sleep(time.Duration(k.rng.Int64N(int64(2 * k.StartupTimes[0]))))
		kill()
		return nil
	}
	if err := p.Await(ctx, startTimeout, responds(k.operator.Client)); err != nil {
		p.Kill()
		return err
	}
	k.StartupTimes = append(k.StartupTimes, time.Since(began))
	if err := k.check(ctx); err != nil {
		kill()
		return err
	}
	writing, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	errs := make([]error, concurrentWriters)
	for w := range concurrentWriters {
		wg.Go(func() { errs[w] = k.write(writing, w) })
	}
	time.Sleep(time.Duration(k.rng.Int64N(int64(maxKillDelay))))
	kill()
	stop()
	wg.Wait()
	return errors.Join(errs...)
}

// write adds regions until the node is killed.
func (k *killTest) write(ctx context.Context, w int) error {
	for i := 0; ctx.Err() == nil; i++ {
		code := fmt.Sprintf("w%d-%d", w, i%regionsPerWriter)
		k.mu.Lock()
		k.attemptedWrites++
		number := k.attemptedWrites
		k.mu.Unlock()
		_, err := k.operator.AddRegion(ctx, perigee.RegionInfo{Code: perigee.Region(code), Point: perigee.Point{Lat: sequenceToLatitude(number)}})
		if err != nil {
			return nil // the node was killed, so the outcome is unknown
		}
		k.mu.Lock()
		k.acked[code] = number
		k.Acked++
		k.mu.Unlock()
	}
	return nil
}

func sequenceToLatitude(number int) float64 { return float64(number) / 1e5 }
func latitudeToSequence(lat float64) int    { return int(lat*1e5 + 0.5) }

// check verifies that each region holds its last acknowledged write, or a later write that was in flight.
func (k *killTest) check(ctx context.Context) error {
	list, err := k.operator.Regions(ctx)
	if err != nil {
		return err
	}
	there := map[string]int{}
	for _, r := range list {
		there[string(r.Code)] = latitudeToSequence(r.Point.Lat)
	}
	for code, number := range k.acked {
		if there[code] < number || there[code] > k.attemptedWrites {
			k.Lost++
			k.Failures = append(k.Failures, fmt.Sprintf("after kill %d: region %s has write %d, but write %d was acknowledged", k.KillResult.Kills, code, there[code], number))
			k.acked[code] = there[code] // count each loss once
		}
	}
	return nil
}
