package survive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// Kills is the result of KillNode.
type Kills struct {
	Kills  int
	Acked  int // acknowledged writes
	Lost   int // acknowledged writes that were lost
	Why    []string
	Starts []time.Duration // sorted times from process start until the admin socket responds
}

const (
	writers   = 3 // concurrent writers
	codes     = 8 // regions of each writer
	killSpan  = 150 * time.Millisecond
	startTime = 30 * time.Second
)

// KillNode runs a real node in dir and kills it n times at random moments, during writes or startup. After each
// restart, it checks that all acknowledged writes survived.
func KillNode(ctx context.Context, perigee, dir string, seed uint64, n int, log io.Writer) (Kills, error) {
	k := &killTest{machine: machine{program: perigee, dir: dir, region: "fra", log: log}, rng: rand.New(rand.NewPCG(seed, 0)), acked: map[string]int{}}
	if err := k.initCluster(ctx); err != nil {
		return k.Kills, err
	}
	// On a busy machine every kill may come before the first acknowledgment, which would test nothing.
	for k.Kills.Kills < n || k.Acked == 0 && k.Kills.Kills < 10*n {
		if err := k.round(ctx); err != nil {
			return k.Kills, fmt.Errorf("after %d kills: %w", k.Kills.Kills, err)
		}
	}
	slices.Sort(k.Starts)
	return k.Kills, nil
}

type killTest struct {
	Kills
	machine
	rng *rand.Rand

	mu    sync.Mutex     // guards the fields below
	tried int            // attempted writes; each stores its sequence number as a region's latitude
	acked map[string]int // last acknowledged write per region
}

// round starts the node, writes to it and kills it. Every fourth kill happens during startup.
func (k *killTest) round(ctx context.Context) error {
	began := time.Now()
	c := exec.CommandContext(ctx, k.program, "node", "run")
	c.Dir, c.Stdout, c.Stderr = k.dir, k.log, k.log
	if err := c.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- c.Wait() }()
	kill := func() {
		_ = c.Process.Kill()
		<-ended
		k.Kills.Kills++
	}
	if k.rng.IntN(4) == 0 && len(k.Starts) > 0 {
		time.Sleep(time.Duration(k.rng.Int64N(int64(2 * k.Starts[0]))))
		kill()
		return nil
	}
	for {
		_, err := k.operator.Status(ctx)
		if err == nil {
			break
		}
		select {
		case err := <-ended:
			return fmt.Errorf("the node exited unexpectedly: %w", err)
		case <-time.After(2 * time.Millisecond):
		}
		if time.Since(began) > startTime {
			kill()
			return fmt.Errorf("no response within %v: %w", startTime, err)
		}
	}
	k.Starts = append(k.Starts, time.Since(began))
	if err := k.check(ctx); err != nil {
		kill()
		return err
	}
	writing, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	errs := make([]error, writers)
	for w := range writers {
		wg.Go(func() { errs[w] = k.write(writing, w) })
	}
	time.Sleep(time.Duration(k.rng.Int64N(int64(killSpan))))
	kill()
	stop()
	wg.Wait()
	return errors.Join(errs...)
}

// write adds regions until the node is gone.
func (k *killTest) write(ctx context.Context, w int) error {
	for i := 0; ctx.Err() == nil; i++ {
		code := fmt.Sprintf("w%d-%d", w, i%codes)
		k.mu.Lock()
		k.tried++
		number := k.tried
		k.mu.Unlock()
		_, err := k.operator.AddRegion(ctx, perigee.RegionInfo{Code: perigee.Region(code), Point: perigee.Point{Lat: latitude(number)}})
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

func latitude(number int) float64 { return float64(number) / 1e5 }
func numberOf(lat float64) int    { return int(lat*1e5 + 0.5) }

// check looks for the last acknowledged write to each region, or a later one that was under way.
func (k *killTest) check(ctx context.Context) error {
	list, err := k.operator.Regions(ctx)
	if err != nil {
		return err
	}
	there := map[string]int{}
	for _, r := range list {
		there[string(r.Code)] = numberOf(r.Point.Lat)
	}
	for code, number := range k.acked {
		if there[code] < number || there[code] > k.tried {
			k.Lost++
			k.Why = append(k.Why, fmt.Sprintf("after kill %d: region %s has write %d, but write %d was acknowledged", k.Kills.Kills, code, there[code], number))
			k.acked[code] = there[code] // count each loss once
		}
	}
	return nil
}
