//go:build linux

package chaos

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/internal/test/clockoffset"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/node/admin"
)

// A fault lasts until the status reports it and trio has acknowledged writes in spite of it.
type fault struct {
	name string
	// run injects the fault and ends it. others are the remaining replicas of trio, with the primary first. It returns the
	// node whose disk it has changed, if any. No other node may give up a replica.
	run func(r *run, victim *cluster.Member, others []*cluster.Member) (damaged *cluster.Member)
}

var faults = []fault{
	{"kill during a partition", (*run).killDuringPartition},
	{"pause", (*run).pause},
	{"flipped bit", (*run).flipBit},
	{"clock offset", (*run).offsetClock},
	{"partial partition", (*run).breakLink},
	{"reverted disk", (*run).revertDisk},
	{"one-way partition", (*run).deafen},
}

// moreFaults are only in the long test.
var moreFaults = []fault{
	{"kill", (*run).kill},
	{"partition", (*run).partition},
	{"overlap of a pause and a broken link", (*run).pauseDuringBrokenLink},
	{"overlap of a reverted voter, a lagging voter and a kill", (*run).revertVoter},
}

// hold waits until the other replicas have noticed a fault and continue without the victim.
func (r *run) hold(others []*cluster.Member) {
	r.awaitWrites(trio, others...)
	r.awaitReport(others[r.rng.IntN(len(others))])
}

func (r *run) kill(victim *cluster.Member, others []*cluster.Member) *cluster.Member {
	victim.Kill()
	r.hold(others)
	r.must(victim.Restart(r.Context()))
	return nil
}

func (r *run) pause(victim *cluster.Member, others []*cluster.Member) *cluster.Member {
	pid := victim.PID()
	if pid == 0 { // which would signal the test's own process group
		r.Fatalf("%s has exited", victim.ID)
	}
	r.must(syscall.Kill(pid, syscall.SIGSTOP))
	r.hold(others)
	r.must(syscall.Kill(pid, syscall.SIGCONT))
	return nil
}

func (r *run) partition(victim *cluster.Member, others []*cluster.Member) *cluster.Member {
	r.Lab.Partition([]*lab.Node{victim.Node}, r.allBut(victim))
	r.hold(others)
	r.Lab.Heal()
	return nil
}

// deafen lets a node send packets, but receive none.
func (r *run) deafen(victim *cluster.Member, others []*cluster.Member) *cluster.Member {
	r.Lab.PartitionOneWay(r.allBut(victim), []*lab.Node{victim.Node})
	r.hold(others)
	r.Lab.Heal()
	return nil
}

// breakLink cuts only the link between the primary and one other replica. The third must report that.
func (r *run) breakLink(victim *cluster.Member, others []*cluster.Member) *cluster.Member {
	r.Lab.Partition([]*lab.Node{victim.Node}, []*lab.Node{others[0].Node})
	r.hold(others[1:])
	r.Lab.Heal()
	return nil
}

func (r *run) allBut(m *cluster.Member) []*lab.Node {
	return slices.DeleteFunc(r.Lab.Nodes(), func(n *lab.Node) bool { return n == m.Node })
}

// offsetClock restarts a node with a clock that is some seconds ahead or behind, and makes it the primary.
func (r *run) offsetClock(victim *cluster.Member, others []*cluster.Member) *cluster.Member {
	seconds := (2 + r.rng.IntN(7)) * (1 - 2*r.rng.IntN(2))
	if runtime.GOARCH != "amd64" {
		r.Log("skipped: clocks can be offset only on amd64")
		return nil
	}
	program := filepath.Join(victim.Dir, "perigee-skewed")
	r.must(clockoffset.Copy(r.program, program, seconds))
	r.Logf("the clock of %s is off by %d s", victim.ID, seconds)
	r.stop(victim)
	r.must(victim.StartProgram(program, "node", "run"))
	r.must(victim.WaitUp(r.Context()))
	r.awaitReport(others[0], admin.ProblemClock)
	r.movePrimary(trio, victim)
	r.awaitAllClients()
	r.stop(victim)
	r.must(os.Remove(program))
	r.must(victim.Restart(r.Context()))
	return nil
}

func (r *run) stop(m *cluster.Member) {
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	r.must(m.Stop(ctx))
}

// flipBit kills a node and flips one bit early in the write-ahead log of trio.
func (r *run) flipBit(victim *cluster.Member, others []*cluster.Member) *cluster.Member {
	// With this many frames, synced commits are sure to follow the first quarter.
	const enoughFrames = 100
	r.until(patience, "the write-ahead log grows", func() error {
		_, wal, err := readWAL(victim)
		if err == nil && liveFrames(wal) < enoughFrames {
			err = fmt.Errorf("it has %d frames", liveFrames(wal))
		}
		return err
	})
	victim.Kill()
	r.hold(others)
	path, wal, err := readWAL(victim)
	r.must(err)
	frames, position, bit := liveFrames(wal), r.rng.Float64(), r.rng.IntN(8)
	if frames < enoughFrames {
		r.Log("skipped: SQLite restarted the log just before the kill")
		r.must(victim.Restart(r.Context()))
		return nil
	}
	offset := int(position * float64(walHeaderBytes+frames/4*frameBytes))
	wal[offset] ^= 1 << bit
	r.must(os.WriteFile(path, wal, 0o600))
	r.Logf("flipped a bit at offset %d, in a log of %d frames", offset, frames)
	flipped := time.Now()
	r.must(victim.Restart(r.Context()))
	r.awaitMatchingReport(others[0], func(p admin.Problem) bool {
		return p.Since.After(flipped) && strings.HasPrefix(p.Message, string(victim.ID)) && strings.Contains(p.Message, "damaged")
	}, admin.ProblemStateRepaired)
	return victim
}

// The layout of SQLite's write-ahead log.
const walHeaderBytes, frameBytes = 32, 24 + 4096

func readWAL(m *cluster.Member) (path string, wal []byte, err error) {
	paths, _ := filepath.Glob(filepath.Join(m.Dir, "data/buckets/groups", trio+".*", "state.db-wal")) // the pattern is valid
	if len(paths) != 1 {
		return "", nil, fmt.Errorf("%s has %d write-ahead logs of %s", m.ID, len(paths), trio)
	}
	wal, err = os.ReadFile(paths[0])
	return paths[0], wal, err
}

// liveFrames counts the frames that have the header's salt. The others are left over from before a checkpoint.
func liveFrames(wal []byte) (n int) {
	for at := walHeaderBytes; at+frameBytes <= len(wal) && bytes.Equal(wal[at+8:at+16], wal[16:24]); at += frameBytes {
		n++
	}
	return n
}

var discardCommand = regexp.MustCompile("`perigee (state discard [^`]+)`")

// revertDisk starts a node of pair from an image that was taken while it was the primary. Its network comes up late, so it
// leads a fork and acknowledges a write. The current copy must win, and the status must name the fork.
func (r *run) revertDisk(victim *cluster.Member, _ []*cluster.Member) *cluster.Member {
	nodes := r.replicas(pair)
	if nodes[1] == victim {
		slices.Reverse(nodes)
	}
	victim, successor := nodes[0], nodes[1]
	others := slices.DeleteFunc(r.Members(), func(m *cluster.Member) bool { return m == victim })
	r.movePrimary(pair, victim)
	victim.Kill()
	r.shell(victim, "cp -a data image")
	r.must(victim.Restart(r.Context()))
	r.awaitWrites(pair, victim)
	r.movePrimary(pair, successor)
	r.awaitAllClients()

	victim.Kill()
	r.hold(others)
	r.shell(victim, "rm -r data && mv image data")
	// An old primary serves outdated values until it reaches its standby. That is documented, so clients stay away.
	resume := r.workloads[pair].suspend()
	defer resume()
	r.Lab.Partition([]*lab.Node{victim.Node}, r.allBut(victim))
	r.must(victim.Restart(r.Context()))
	r.until(patience, "the old primary acknowledges a write", func() error {
		request, _ := http.NewRequest(http.MethodPut, "http://bucket/fork", strings.NewReader("x")) // the URL is valid
		resp, err := victim.Client.Bucket(r.Context(), pair, "kv", request)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	})
	r.Lab.Heal()

	problem := r.awaitReport(successor, admin.ProblemStateSetAside)
	command := discardCommand.FindStringSubmatch(problem.Message)
	if problem.Severity != admin.SeverityCritical || command == nil || !strings.Contains(command[1], pair+" "+string(victim.ID)) {
		r.Fatalf("want a critical problem with the command that discards the copy of %s on %s, got %+v", pair, victim.ID, problem)
	}
	_, err := victim.Exec(r.Context(), strings.Fields(command[1])...)
	r.must(err)
	return victim
}
