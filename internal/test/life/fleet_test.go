//go:build linux

package life

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

const (
	maxNodes = 5
	diskSize = 4 << 30 // in memory, so that runs do not wait for each other's syncs
)

var (
	nameServers = []string{"ns1.example.com", "ns2.example.com"}
	// Every node answers queries, because any may be the last.
	dnsFlags = []string{"--dns", ":53", "--dns-servers", strings.Join(nameServers, ",")}
)

type machine = cluster.Member

// fleet has the machines of a run. Only members and console may be called from other goroutines.
type fleet struct {
	r        *run
	codeDir  string           // compiled code, which all nodes share to save CPU time
	regions  []perigee.Region // of all five nodes, in the order in which they join
	created  map[perigee.Region]int
	settings string    // lines for each node.toml
	lostAt   time.Time // when machines were lost for good; zero once the cluster has settled

	mu       sync.Mutex
	machines []*machine
	impaired []*machine // the operator avoids these
}

func newFleet(r *run, codeDir string) *fleet {
	r.must(os.MkdirAll(codeDir, 0o700))
	return &fleet{
		r:       r,
		codeDir: codeDir,
		regions: append(slices.Clone(userRegions), userRegions[r.rng.IntN(len(userRegions))], "lon"),
		created: map[perigee.Region]int{},
	}
}

func (f *fleet) members() []*machine {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.machines)
}

func (f *fleet) except(some ...*machine) []*machine {
	return filter(f.members(), func(m *machine) bool { return !slices.Contains(some, m) })
}

func (f *fleet) in(region perigee.Region) []*machine {
	return filter(f.members(), func(m *machine) bool { return m.Region == region })
}

// setMembers changes the machines that the operator knows.
func (f *fleet) setMembers(machines []*machine) {
	f.mu.Lock()
	f.machines = machines
	f.mu.Unlock()
	f.delegate()
}

func (f *fleet) setImpaired(machines ...*machine) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.impaired = machines
}

// delegate names the two oldest members as the domain's name servers.
func (f *fleet) delegate() {
	machines, zone := f.members(), ""
	for i, name := range nameServers {
		zone += fmt.Sprintf("%s. NS %s.\n%[2]s. A %s\n", domain[1:], name, machines[i%len(machines)].Addr())
	}
	f.r.must(f.r.internet.SetRecords(zone))
}

// console returns the machine on which the operator works.
func (f *fleet) console() *machine {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.machines[max(0, slices.IndexFunc(f.machines, func(m *machine) bool { return !slices.Contains(f.impaired, m) }))]
}

// found makes a new machine the only member, with a command that creates or restores a cluster.
func (f *fleet) found(region perigee.Region, command ...string) {
	m := f.create(region)
	command = slices.Concat(command, dnsFlags, f.r.internet.ACMEFlags())
	_, err := f.r.tryOn(m, append(command, "--region", string(m.Region), "--id", string(m.ID))...)
	f.r.must(err)
	f.shell(m, "cp operator.key ..")
	f.configure(m)
	f.start(m, f.r.program)
	f.setMembers([]*machine{m})
}

// growTo adds nodes in the first regions that lack one.
func (f *fleet) growTo(nodes int) {
	wanted := map[perigee.Region]int{}
	for _, region := range f.regions {
		wanted[region]++
		if len(f.members()) < nodes && len(f.in(region)) < wanted[region] {
			f.join(region)
		}
	}
}

func (f *fleet) join(region perigee.Region) {
	token := strings.TrimSpace(f.r.perigee("token", "create", "--region", string(region), "--signer", "yes")) // any node may be the last
	m := f.create(region)
	_, err := m.Exec(f.r.ctx, append([]string{"cluster", "join", token, "--id", string(m.ID)}, dnsFlags...)...)
	f.r.must(err)
	f.configure(m)
	f.start(m, f.r.program)
	f.setMembers(append(f.members(), m))
}

func (f *fleet) create(region perigee.Region) *machine {
	f.created[region]++
	m, err := cluster.NewMember(f.r.lab, perigee.NodeID(fmt.Sprintf("%s-%d", region, f.created[region])), region, lab.NodeConfig{Disk: diskSize})
	f.r.must(err)
	f.r.must(f.r.internet.Connect(m.Node))
	f.shell(m, "[ ! -e ../operator.key ] || cp ../operator.key .")
	return m
}

func (f *fleet) configure(m *machine) {
	f.shell(m, `echo "$1" >> node.toml && mkdir -p -m 700 data && ln -sT "$2" data/code`, f.settings, f.codeDir)
}

// shell runs a script in a machine's directory, whose files are not visible elsewhere.
func (f *fleet) shell(m *machine, script string, args ...string) {
	_, err := m.Run(f.r.ctx, "sh", append([]string{"-c", script, "sh"}, args...)...)
	f.r.must(err)
}

func (f *fleet) start(m *machine, program string) {
	f.launch(m, program)
	f.awaitReady(m)
}

func (f *fleet) launch(m *machine, program string) {
	f.r.logf("starting %s", m.ID)
	f.r.must(m.StartProgram(program, "node", "run"))
}

func (f *fleet) startAll(machines ...*machine) {
	for _, m := range machines {
		f.launch(m, f.r.program)
	}
	for _, m := range machines {
		f.awaitReady(m)
	}
}

func (f *fleet) awaitReady(m *machine) {
	f.r.await(string(m.ID)+" to be ready", func() error {
		f.r.must(errorIf(len(m.Processes()) == 0, "%s has exited:\n%s", m.ID, m.LogTail()))
		s, err := m.Client.Status(f.r.ctx)
		return cmp.Or(err, errorIf(!s.Ready, "%s", s.Why))
	})
}

// stop stops nodes at the same time, as systemd would.
func (f *fleet) stop(machines ...*machine) {
	f.setImpaired(machines...)
	for _, m := range machines {
		f.r.logf("stopping %s", m.ID)
		f.r.must(syscall.Kill(f.processOf(m), syscall.SIGTERM))
	}
	f.awaitExit(machines...)
}

// processOf asks a node for its process ID, which an upgrade changes.
func (f *fleet) processOf(m *machine) int {
	s, err := m.Client.Status(f.r.ctx)
	f.r.must(cmp.Or(err, errorIf(s.PID <= 0, "%s reports no process", m.ID)))
	return s.PID
}

// cutPower makes machines silent until the lab is healed. Their unsynced writes survive.
func (f *fleet) cutPower(machines ...*machine) {
	f.setImpaired(machines...)
	f.r.lab.Partition(labNodes(machines), f.r.lab.Nodes())
	for _, m := range machines {
		f.r.logf("cutting the power of %s", m.ID)
		m.KillAll()
	}
	f.awaitExit(machines...)
}

func (f *fleet) awaitExit(machines ...*machine) {
	for _, m := range machines {
		f.r.await(string(m.ID)+" to exit", func() error { return errorIf(m.Running() || len(m.Processes()) > 0, "it is running") })
	}
}

func labNodes(machines []*machine) (nodes []*lab.Node) {
	for _, m := range machines {
		nodes = append(nodes, m.Node)
	}
	return nodes
}
