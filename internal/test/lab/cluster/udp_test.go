//go:build linux

package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

// A firewall blocks all UDP of a joining node. It must work over TCP as a replica, as a gateway and for deploys, and be
// detected as dead when killed. It must switch to UDP when that is allowed, and back to TCP when it is blocked again.
func TestNodeWithoutUDPUsesTCP(t *testing.T) {
	s := begin(t, "fra", "wdc")
	fra, wdc := s.member("fra"), s.member("wdc")
	sao, err := s.Join(t.Context(), "sao-1", "sao", lab.NodeConfig{NoUDP: true})
	s.must(err)
	all := s.Members()
	s.settle(time.Minute, all...)
	s.over(30*time.Second, "tcp", sao, fra, wdc)
	if n, err := s.state(fra, wdc.ID); err != nil || n.Over != "udp" {
		t.Errorf("fra reaches wdc over %q, %v: the others' UDP gets through", n.Over, err)
	}
	if out, err := fra.Exec(t.Context(), "status"); err != nil || !strings.Contains(out, "UDP does not get through to sao-1") {
		t.Errorf("perigee status: %v\n%s", err, out)
	}

	rev := s.deploy(sao, "hello", "one", `placement.pin = ["sao"]`)
	s.must(cluster.WaitWarm(t.Context(), 20*time.Second, "hello", rev, all...))
	s.deploy(fra, "far", "there", `placement.pin = ["wdc"]`)
	for _, m := range all {
		s.answers(time.Minute, m, "hello", "one")
		s.answers(time.Minute, m, "far", "there")
	}
	s.stays(15*time.Second, sao, fra, wdc)

	sao.Kill()
	s.settle(time.Minute, fra, wdc)
	s.must(sao.Restart(t.Context()))
	s.settle(time.Minute, all...)
	s.over(30*time.Second, "tcp", sao, fra, wdc)
	s.answers(time.Minute, fra, "hello", "one")

	// After an upgrade, the new process also gets the TCP port, and new requests from peers that are already connected.
	if _, err := fra.Exec(t.Context(), "node", "upgrade"); err != nil {
		t.Fatal(err)
	}
	s.answers(time.Minute, sao, "hello", "one")
	s.settle(time.Minute, all...)
	s.over(30*time.Second, "tcp", sao, fra, wdc)
	s.answers(time.Minute, fra, "hello", "one")

	sao.DropUDP(false)
	s.over(90*time.Second, "udp", sao, fra, wdc)
	s.answers(time.Minute, fra, "hello", "one")
	s.stays(5*time.Second, sao, fra, wdc)

	sao.DropUDP(true)
	for _, from := range []*cluster.Member{fra, wdc} {
		began := time.Now()
		s.answers(time.Minute, from, "hello", "one")
		t.Logf("%s answers %v after its UDP was cut off", from.ID, time.Since(began).Round(time.Millisecond))
	}
	s.over(60*time.Second, "tcp", sao, fra, wdc)
	s.settle(time.Minute, all...)
	s.stays(10*time.Second, sao, fra, wdc)
}

// over waits until a node and its peers use the given transport and see each other as alive.
func (s *story) over(within time.Duration, way string, of *cluster.Member, others ...*cluster.Member) {
	s.Helper()
	s.until(within, fmt.Sprintf("%s is reached over %s", of.ID, way), func() error {
		for _, o := range others {
			for _, pair := range [][2]*cluster.Member{{o, of}, {of, o}} {
				n, err := s.state(pair[0], pair[1].ID)
				if err != nil {
					return err
				}
				if n.Over != way || n.State != perigee.NodeAlive {
					return fmt.Errorf("%s sees %s over %q, %s", pair[0].ID, pair[1].ID, n.Over, n.State)
				}
			}
		}
		return nil
	})
}

// stays checks for a while that a node is never considered dead, and counts how often it is suspect.
func (s *story) stays(d time.Duration, of *cluster.Member, others ...*cluster.Member) {
	s.Helper()
	looks, suspect := 0, 0
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		for _, o := range others {
			n, err := s.state(o, of.ID)
			s.must(err)
			if looks++; n.State == perigee.NodeSuspect {
				suspect++
			} else if n.State != perigee.NodeAlive {
				s.Errorf("%s is %s for %s", of.ID, n.State, o.ID)
			}
		}
	}
	s.Logf("%s was suspect in %d of %d looks", of.ID, suspect, looks)
}
