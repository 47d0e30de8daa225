package survive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// Upgrading says what a campaign of upgrades is to be like.
type Upgrading struct {
	// Programs: all nodes begin with the first, and each upgrade leads a node to the next; the last follows itself.
	// The first may be of a release that loses what is written while it hands over, and cuts what it runs for others:
	// nobody writes through such a node then, and that is excused.
	Programs []string
	Dir      string // where the nodes' folders are
	Seed     uint64
	Nodes    int // 1 to 3
	Upgrades int
	Log      io.Writer // the nodes' own, and what clients were told that is neither yes nor "try again"
}

// Upgrades is the outcome.
type Upgrades struct {
	Upgrades    int
	Kills       int // after them, with SIGKILL
	Acked       int // writes
	Refused     int // those that the node said it did not take
	Lost        int // acknowledged writes that were not there afterwards, and refused ones that were
	Answered    int // requests
	Cut         int // requests without a whole answer
	Unavailable int // requests that were put off with status 503
	Why         []string
}

// Add adds the outcome of another campaign.
func (u *Upgrades) Add(o Upgrades) {
	u.Upgrades, u.Kills, u.Acked, u.Refused, u.Lost = u.Upgrades+o.Upgrades, u.Kills+o.Kills, u.Acked+o.Acked, u.Refused+o.Refused, u.Lost+o.Lost
	u.Answered, u.Cut, u.Unavailable, u.Why = u.Answered+o.Answered, u.Cut+o.Cut, u.Unavailable+o.Unavailable, append(u.Why, o.Why...)
}

// writeSpan is how long clients write at most before an upgrade, and after it.
const writeSpan = 300 * time.Millisecond

// Upgrade has the nodes of a real cluster upgraded in turn while clients write all that a cluster keeps and ask for
// functions, here and on other nodes. Every other upgrade of a node is followed by a SIGKILL. After each, everything
// acknowledged must be there.
func (c Upgrading) Upgrade(ctx context.Context) (Upgrades, error) {
	u := &upgrading{Upgrading: c, ledger: newLedger(), rng: rand.New(rand.NewPCG(c.Seed, 1)), began: time.Now().Truncate(time.Second).Add(24 * time.Hour)}
	defer func() {
		for _, m := range u.machines {
			m.kill()
		}
	}()
	if err := u.build(ctx); err != nil {
		return u.out, err
	}
	stop := u.run(ctx)
	var err error
	for i := 0; i < c.Upgrades && err == nil; i++ {
		turn := i / c.Nodes
		if err = u.round(ctx, i%c.Nodes, c.Programs[min(turn+1, len(c.Programs)-1)], turn%2 == 1); err != nil {
			err = fmt.Errorf("upgrade %d: %w", i+1, err)
		}
	}
	stop()
	u.out.Acked, u.out.Refused = u.count()
	u.out.Answered, u.out.Cut, u.out.Unavailable, u.out.Why = int(u.answered.Load()), int(u.cut.Load()), int(u.unavailable.Load()), append(u.out.Why, u.why...)
	return u.out, err
}

type upgrading struct {
	Upgrading
	clients
	*ledger
	out   Upgrades
	rng   *rand.Rand
	door  *machine  // through which all is written
	uses  uint64    // how often a function was used
	sum   uint64    // what the number in the bucket is at least
	began time.Time // certificates end so many minutes after it as their number says
}

// build starts the nodes and deploys the functions.
func (u *upgrading) build(ctx context.Context) error {
	for _, region := range []perigee.Region{"fra", "wdc", "syd"}[:u.Nodes] {
		m := &machine{program: u.Programs[0], dir: filepath.Join(u.Dir, string(region)), region: region, http: "any", log: u.Log}
		if err := os.MkdirAll(m.dir, 0o700); err != nil {
			return err
		}
		if len(u.machines) > 0 {
			if err := m.join(ctx, u.machines[0]); err != nil {
				return err
			}
		} else if err := errors.Join(m.found(ctx), m.start(ctx)); err != nil {
			return err
		}
		u.machines = append(u.machines, m)
	}
	u.door = u.machines[0]
	if err := u.agree(ctx); err != nil {
		return err
	}
	if err := u.prepare(ctx); err != nil {
		return err
	}
	return u.settle(ctx)
}

// agree waits until all nodes have the same state.
func (u *upgrading) agree(ctx context.Context) error {
	return soon(ctx, func() error {
		var first perigee.Digest
		for i, m := range u.machines {
			s, err := m.operator.Status(ctx)
			if i == 0 {
				first = s.State
			}
			if err == nil && (s.State != first || s.Alive < len(u.machines)) {
				err = fmt.Errorf("%s has other records than %s, or does not see all: %d are alive", m.region, u.machines[0].region, s.Alive)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// round upgrades a node amid writes and requests, and looks for everything.
func (u *upgrading) round(ctx context.Context, turn int, program string, kill bool) error {
	m := u.machines[turn]
	u.door = m
	before, old := m.pid, len(u.Programs) > 1 && m.program == u.Programs[0]
	if old {
		u.door = u.machines[(turn+1)%len(u.machines)]
		m.careless.begin()
		defer m.careless.end()
	}
	stop := u.writeAll(ctx)
	defer func() { stop() }()
	u.pause()
	alone := old && u.door == m
	if alone {
		stop()
	}
	if err := m.upgrade(ctx, program); err != nil {
		return err
	}
	u.out.Upgrades++
	if alone {
		stop = u.writeAll(ctx)
	}
	u.pause()
	if kill {
		m.away.begin()
		defer m.away.end()
		m.kill()
		killProcess(before) // it may still end its last requests
		u.out.Kills++
	}
	stop()
	if old {
		for !ended(before) {
			time.Sleep(time.Millisecond)
		}
	}
	if kill {
		if err := m.start(ctx); err != nil {
			return err
		}
		if err := u.settle(ctx); err != nil {
			return err
		}
	}
	return u.check(ctx, m)
}

// writeAll has all writers write until stop is called, which waits for them.
func (u *upgrading) writeAll(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, w := range u.writers() {
		wg.Go(func() { u.write(ctx, w) })
	}
	return func() {
		cancel()
		wg.Wait()
	}
}

func (u *upgrading) pause() { time.Sleep(time.Duration(u.rng.Int64N(int64(writeSpan)))) }

// check looks for the last acknowledged write of each kind. What nodes tell one another may take a moment.
func (u *upgrading) check(ctx context.Context, m *machine) error {
	if err := u.agree(ctx); err != nil {
		return err
	}
	var there map[string]uint64
	var why []string
	for until := time.Now().Add(5 * time.Second); ; pause(ctx, 50*time.Millisecond) {
		var err error
		if there, err = u.look(ctx, m.operator); err != nil {
			return err
		}
		if why = u.compare(there); len(why) == 0 || time.Now().After(until) {
			break
		}
	}
	if len(why) > 0 {
		u.adopt(there)
		u.uses, u.sum = there["usage"], there["state"]
	}
	for _, why := range why {
		u.out.Lost++
		u.out.Why = append(u.out.Why, fmt.Sprintf("after upgrade %d, of %s: %s", u.out.Upgrades, m.region, why))
	}
	return nil
}
