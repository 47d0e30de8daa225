//go:build linux

package cluster_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

// answersThrough waits until a gateway serves a function with a receipt that names a relay's region, or none.
func (s *story) answersThrough(from *cluster.Member, name, relay string) {
	s.Helper()
	s.until(time.Minute, fmt.Sprintf("%s reaches %s through %q", from.ID, name, relay), func() error {
		_, receipt, err := get(s.Context(), from, name)
		if err == nil && (strings.Contains(receipt, "relay=") != (relay != "") || (relay != "" && !strings.Contains(receipt, "relay="+relay))) {
			err = fmt.Errorf("the receipt is %s", receipt)
		}
		return err
	})
}

// prints waits until the output of a command on a node matches a pattern.
func (s *story) prints(on *cluster.Member, pattern string, args ...string) {
	s.Helper()
	s.until(time.Minute, fmt.Sprintf("%v on %s prints %q", args, on.ID, pattern), func() error {
		out, err := on.Exec(s.Context(), args...)
		if err == nil && !regexp.MustCompile(pattern).MatchString(out) {
			err = fmt.Errorf("got:\n%s", out)
		}
		return err
	})
}

// upgrade upgrades a node in place, and waits until its first process has exited.
func (s *story) upgrade(m *cluster.Member) {
	s.Helper()
	_, err := m.Exec(s.Context(), "node", "upgrade")
	s.must(err)
	s.until(time.Minute, "the old process exits", func() error {
		if m.Running() {
			return fmt.Errorf("it is still running on %s", m.ID)
		}
		return nil
	})
}

func TestRequestsUseRelayWhenDirectPathIsBroken(t *testing.T) {
	s := begin(t, "fra", "mad", "lon", "wdc")
	fra, mad, lon, wdc := s.member("fra"), s.member("mad"), s.member("lon"), s.member("wdc")
	s.deploy(fra, "hello", "hi", `placement.pin = ["fra"]`)
	s.answersThrough(mad, "hello", "")

	s.lab.PartitionOneWay(machines(s.members("fra")), machines(s.members("mad")))
	s.answersThrough(mad, "hello", "lon")
	s.prints(wdc, `mad-1 reaches fra-1 through the relay lon-1`, "status")
	s.prints(mad, `fra-1 .* relay lon-1`, "node", "ls")

	lon.Kill()
	s.answersThrough(mad, "hello", "wdc")
	s.upgrade(wdc)
	s.upgrade(fra)
	s.answersThrough(mad, "hello", "wdc")

	s.lab.Heal()
	s.answersThrough(mad, "hello", "")
}

func TestNodesBehindNATJoinAndServe(t *testing.T) {
	s := begin(t, "fra")
	fra := s.member("fra")
	wdc, err := s.Join(t.Context(), "wdc-1", "wdc", lab.NodeConfig{})
	s.must(err)
	s.settle(time.Minute, s.Members()...)
	mad, err := s.Join(t.Context(), "mad-1", "mad", lab.NodeConfig{NAT: lab.NATSymmetric}, "--https", ":443")
	s.must(err)
	lon, err := s.Join(t.Context(), "lon-1", "lon", lab.NodeConfig{NAT: lab.NATCone})
	s.must(err)
	s.settle(time.Minute, s.Members()...)

	s.deploy(fra, "hello", "hi", `placement.pin = ["mad"]`)
	s.answersThrough(wdc, "hello", "")
	s.answersThrough(lon, "hello", "fra")
	s.prints(wdc, `mad-1 .* reverse`, "node", "ls")
	s.prints(wdc, `"unlisted": ?true`, "node", "ls", "--json") // port 443 of its address is the router's
	s.prints(fra, `(?m)^info .*lon-1 reaches mad-1 through the relay fra-1`, "status")

	s.upgrade(mad)
	for _, m := range s.Members() {
		s.answers(time.Minute, m, "hello", "hi")
	}
}
