package survive

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"syscall"

	"github.com/perigee-edge/perigee/internal/test/lossyfs"
)

// ErrNoFUSE means that CutPower cannot mount its file system.
var ErrNoFUSE = errors.New("needs kernel support: FUSE (/dev/fuse, and root or fusermount3)")

// replaceDiskEvery makes one of three nodes lose its whole disk in every third power cut. The following cut then tests a
// replica that was installed from a snapshot.
const replaceDiskEvery = 3

// CutPower starts a cluster of one or three nodes whose state directories lose unsynced data in a power cut. It then
// cuts the power of all nodes at once n times, during puts, queue messages and webhooks.
func (cfg ClusterConfig) CutPower(ctx context.Context, seed uint64, n int) (_ StateResult, err error) {
	c, err := cfg.Start(ctx)
	if err != nil {
		return StateResult{}, err
	}
	t := &powerTest{stateTest: stateTest{Cluster: c, rng: rand.New(rand.NewPCG(seed, 0))}}
	defer func() { err = errors.Join(err, t.powerOff()) }()
	c.Kill()
	for range c.machines {
		t.disks = append(t.disks, lossyfs.New())
	}
	if err := t.powerOn(ctx); err != nil {
		return StateResult{}, err
	}
	if err := c.waitConverged(ctx); err != nil {
		return StateResult{}, err
	}
	return t.run(ctx, n, t.cut)
}

type powerTest struct {
	stateTest
	disks    []*lossyfs.Disk // by node
	unmounts []func() error
}

func (t *powerTest) powerOn(ctx context.Context) error {
	for i, m := range t.machines {
		if err := os.MkdirAll(m.stateDir(), 0o700); err != nil {
			return err
		}
		unmount, err := t.disks[i].Mount(m.stateDir())
		if err != nil {
			return fmt.Errorf("%w: %w", ErrNoFUSE, err)
		}
		t.unmounts = append(t.unmounts, unmount)
	}
	return t.Restart(ctx)
}

func (t *powerTest) powerOff() (err error) {
	t.Kill()
	for _, unmount := range t.unmounts {
		err = errors.Join(err, retry(context.Background(), unmount)) // the kernel may release a killed node's files late
	}
	t.unmounts = nil
	return err
}

func (t *powerTest) cut(ctx context.Context) error {
	stop, done := t.startBurst(ctx)
	for _, m := range t.machines {
		m.downtime.begin()
		defer m.downtime.end()
	}
	t.cutFrom(0)
	stop()
	err := t.powerOff()
	<-done
	if err != nil {
		return err
	}
	for i, disk := range t.disks {
		t.disks[i] = disk.Crash(t.rng)
	}
	if len(t.disks) == 3 && t.result.Faults%replaceDiskEvery == 0 {
		t.disks[t.rng.IntN(len(t.disks))] = lossyfs.New()
	}
	if err := t.powerOn(ctx); err != nil {
		return err
	}
	if _, err := t.WaitReplicated(ctx, ledgerFunction); err != nil {
		return err
	}
	return t.ledger.verify(ctx, t.machines[0])
}

// cutFrom blocks the disks from index i on, and then signals all nodes. It does not wait for them, because a process
// cannot exit while the file system blocks one of its requests.
func (t *powerTest) cutFrom(i int) {
	if i < len(t.disks) {
		t.disks[i].Cut(func() { t.cutFrom(i + 1) })
		return
	}
	for _, m := range t.machines {
		_ = syscall.Kill(m.pid, syscall.SIGKILL) // powerOff repeats the signal
	}
}
