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

// A node behind one-to-one NAT can join with its public address. A node that advertises an address which admits only
// replies is refused with advice, and its token stays valid.
func TestNodeBehindNATCanAdvertisePublicAddressOnlyIfPeersCanReachIt(t *testing.T) {
	s := begin(t, "fra", "wdc")
	fra, wdc := s.member("fra"), s.member("wdc")

	token, err := s.Token(t.Context(), "mad")
	s.must(err)
	cone, err := s.lab.NodeWithConfig("cone", "mad", lab.NodeConfig{NAT: lab.NATCone})
	s.must(err)
	join := []string{"node", "run", "--join", token, "--https", "", "--http", "", "--advertise", cone.Addr().String() + ":7443"}
	if _, err := cone.Exec(t.Context(), join...); err == nil || !strings.Contains(err.Error(), "is not reachable from") || !strings.Contains(err.Error(), "the token is still valid") {
		t.Errorf("a node that nobody can reach: %v", err)
	}

	machine, err := s.lab.NodeWithConfig("reserved", "mad", lab.NodeConfig{NAT: lab.NATOneToOne}) // the next node gets the following address
	s.must(err)
	next := machine.Addr().Next()
	mad, err := s.JoinWithToken(t.Context(), token, "mad-1", "mad", lab.NodeConfig{NAT: lab.NATOneToOne}, "--advertise", next.String()+":7443")
	s.must(err)
	if mad.Addr() != next {
		t.Fatalf("the lab gave %s, want %s", mad.Addr(), next)
	}
	s.settle(time.Minute, s.Members()...)
	for _, m := range []*cluster.Member{fra, wdc} {
		if n, err := s.state(m, "mad-1"); err != nil || n.Addr.Addr() != next {
			t.Errorf("%s sees mad-1 at %v, %v; want %s", m.ID, n.Addr, err, next)
		}
	}
	s.deploy(mad, "hello", "hi", `placement.pin = ["mad"]`)
	s.answers(time.Minute, wdc, "hello", "hi")
}

// The address changes while the node is stopped. It keeps its name and its functions.
func TestNodeKeepsNameAndFunctionsAfterRestartAtNewAddress(t *testing.T) {
	s := begin(t, "fra", "wdc", "mad")
	fra, wdc, mad := s.member("fra"), s.member("wdc"), s.member("mad")
	s.deploy(fra, "hello", "hi", `placement.pin = ["mad"]`)
	s.answers(time.Minute, wdc, "hello", "hi")

	mad.Kill()
	s.must(mad.ChangeIP())
	s.must(mad.Restart(t.Context()))
	s.seenAt(30*time.Second, mad, fra, wdc)
	s.settle(time.Minute, s.Members()...)
	for _, m := range s.Members() {
		s.answers(time.Minute, m, "hello", "hi")
	}
}

// The node announces its new address by itself, and keeps its name and its functions.
func TestRunningNodeKeepsServingAfterItsAddressChanges(t *testing.T) {
	s := begin(t, "fra", "wdc", "mad")
	fra, wdc, mad := s.member("fra"), s.member("wdc"), s.member("mad")
	s.deploy(fra, "hello", "hi", `placement.pin = ["mad"]`)
	s.answers(time.Minute, wdc, "hello", "hi")

	s.must(mad.ChangeIP())
	s.seenAt(60*time.Second, mad, fra, wdc)
	for _, m := range s.Members() {
		s.answers(time.Minute, m, "hello", "hi")
	}
}

// seenAt waits until the other nodes see a member alive at its current address.
func (s *story) seenAt(within time.Duration, m *cluster.Member, others ...*cluster.Member) {
	s.Helper()
	s.until(within, "seen at the new address", func() error {
		for _, by := range others {
			n, err := s.state(by, m.ID)
			if err != nil {
				return err
			}
			if n.State != perigee.NodeAlive || n.Addr.Addr() != m.Addr() {
				return fmt.Errorf("%s sees %s %s at %s, want %s", by.ID, m.ID, n.State, n.Addr, m.Addr())
			}
		}
		return nil
	})
}
