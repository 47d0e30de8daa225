//go:build linux

package life

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/clockoffset"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	// faultTime is long enough for failures to count as unreported.
	faultTime = reportTarget + 10*time.Second
	// replicationLag is the age up to which a promoted replica may lack a write.
	replicationLag = 2 * time.Second
)

func (r *run) rebootAll() {
	r.fleet.stop(r.fleet.members()...)
	r.fleet.startAll(r.fleet.members()...)
}

func (r *run) cutPower() { r.interrupt(r.victim()) }

func (r *run) interrupt(machines ...*machine) {
	r.fleet.cutPower(machines...)
	r.sleep(faultTime)
	r.lab.Heal()
	r.fleet.startAll(machines...)
}

func (r *run) changeAddress() {
	r.must(r.impair().ChangeIP())
	r.fleet.delegate()
}

// impair chooses the victim of a fault.
func (r *run) impair() *machine {
	m := r.victim()
	r.logf("the victim is %s", m.ID)
	r.fleet.setImpaired(m)
	return m
}

// fillDisk shrinks the disk first, because its contents take memory.
func (r *run) fillDisk() {
	m := r.impair()
	r.fleet.shell(m, `mount -o remount,size=$(($(df -k --output=used . | tail -n 1) + 8192))k "$PWD"`)
	for began := time.Now(); time.Since(began) < faultTime; r.sleep(statusInterval) {
		r.fleet.shell(m, "! cat /dev/zero >> filler")
	}
	r.fleet.shell(m, `rm filler && mount -o remount,size=$1 "$PWD"`, fmt.Sprint(int64(diskSize)))
}

// isolate cuts a node off from its peers, but not from its users.
func (r *run) isolate() {
	m := r.impair()
	r.lab.Partition([]*lab.Node{m.Node}, labNodes(r.fleet.except(m)))
	r.sleep(faultTime)
	r.lab.Heal()
}

// offsetClock reboots a node with a wrong clock. The largest offset is beyond the lifetime of the club's sessions.
func (r *run) offsetClock() {
	m, hours := r.impair(), []int{-1, 1, 48}[r.rng.IntN(3)]
	if runtime.GOARCH != "amd64" {
		r.logf("skipped: clocks can be offset only on amd64")
		return
	}
	r.logf("its clock is off by %d h", hours)
	program := filepath.Join(r.dir, "perigee-offset")
	// A child that is forked meanwhile would keep the file open for writing, and so prevent its execution.
	syscall.ForkLock.RLock()
	err := clockoffset.Copy(r.program, program, hours*3600)
	syscall.ForkLock.RUnlock()
	r.must(err)
	defer os.Remove(program)
	r.fleet.stop(m)
	r.fleet.launch(m, program)
	r.sleep(faultTime)
	r.fleet.stop(m)
	r.fleet.start(m, r.program)
}

func (r *run) loseNode() { r.lose(r.victim()) }

// loseMajority leaves one of the three replicas of cell 0. No group can lose all of its replicas.
func (r *run) loseMajority() {
	var replicas []*machine
	r.await("three replicas", func() error {
		g := r.state().Primaries[club].Replication
		replicas = filter(r.fleet.members(), func(m *machine) bool {
			return g != nil && slices.ContainsFunc(g.Replicas, func(c perigee.Replica) bool { return c.Node == m.ID })
		})
		return errorIf(len(replicas) != 3, "the state has %v", g)
	})
	survivor := r.anyOf(replicas)
	if testing.Short() { // repeated events must not change the sequence
		survivor = replicas[0]
	}
	r.lose(filter(replicas, func(m *machine) bool { return m != survivor })...)
}

// loseRegion takes away the region with two nodes, for a while or for good. One room has its majority there.
func (r *run) loseRegion() {
	region := r.fleet.regions[len(userRegions)]
	room := inRegion("board-REGION", region)
	r.perigee("objects", "move", club, "Room", room, string(region))
	r.perigee("objects", "move", club, "Room", room, "--auto")
	r.settle()
	if r.rng.IntN(2) == 0 {
		r.interrupt(r.fleet.in(region)...)
	} else {
		r.lose(r.fleet.in(region)...)
	}
}

// lose destroys machines. The advice of the status must bring the product back before they are replaced.
func (r *run) lose(machines ...*machine) {
	r.closeEUTenant(machines...)
	r.fleet.lostAt = time.Now()
	r.fleet.cutPower(machines...)
	r.fleet.setMembers(r.fleet.except(machines...))
	if !testing.Short() {
		r.sleep(faultTime)
	}
	r.await("the status to name the lost nodes", func() error {
		down := filter(r.problems(), func(p admin.Problem) bool { return p.Kind == admin.ProblemNodeDown })
		return errorIf(len(down) < len(machines), "it reports %v", down)
	})
	r.settle()
	if testing.Short() { // it compares no latencies, so it needs no replacements
		return
	}
	r.awaitService()
	for _, m := range machines {
		r.fleet.join(m.Region)
	}
}

func (r *run) restoreFunction() { r.restoreTo(time.Now().Truncate(time.Second)) }

// restoreCells needs the backups of cells that have retired since, and whose nodes are gone.
func (r *run) restoreCells() {
	r.must(errorIf(r.beforeRetirement.IsZero(), "this event must follow retire-cells"))
	r.restoreTo(r.beforeRetirement)
}

// restoreTo returns the club to the time before a mistake.
func (r *run) restoreTo(at time.Time) {
	r.awaitService()
	mistake := r.product.nextVersion("mistake")
	_, err := r.users[0].fetch(r.ctx, club, "/notes", mistake)
	r.must(err)
	r.perigee("backup", "status", "--wait", patience.String())
	r.perigee("restore", "s3:vault", "--function", club, "--at", at.Format(time.RFC3339))
	r.journal.announceLoss(at)
	r.must(errorIf(r.stored(club, "notes")[mistake] > 0, "the restore kept a later write"))
	r.resumeWorkflows()
}

// restoreCluster loses all machines, and follows the manual's steps on new ones.
func (r *run) restoreCluster() {
	saved, old := time.Now(), r.fleet.members()
	first := r.primary()
	r.perigee("backup", "status", "--wait", patience.String())
	r.fleet.cutPower(old...)
	r.journal.announceLoss(saved)
	r.fleet.found(first.Region, "restore", "s3://"+r.s3.Bucket+"/"+r.product.backupPrefix(), "--endpoint", r.product.s3Endpoint, "--credentials", r.s3.Credentials)
	for _, m := range old {
		if m != first {
			r.fleet.join(m.Region)
		}
	}
	r.product.finishRollout(secret, r.product.setSecret())
	r.resumeWorkflows()
}

// resumeWorkflows continues the instances that a restore has paused.
func (r *run) resumeWorkflows() {
	if !r.product.hasWorkflows {
		return
	}
	r.await("the restored instances", func() error {
		_, err := r.tryOn(r.fleet.console(), "workflow", "resume", club, "signup", "--restored")
		return err
	})
}
