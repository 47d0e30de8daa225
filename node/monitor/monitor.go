// Package monitor gathers the facts for package diagnosis, from this node's components and from other nodes, and presents
// the result as a status, as metrics and for problem events. It works only on request. Feed.Run owns the only lasting goroutine.
package monitor

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/upload"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
)

// peerProblemsTimeout is shorter than peercall.AskTime, so that the command stays fast right after a crash.
const peerProblemsTimeout = 2 * time.Second

// Monitor reports the status of the cluster as one node sees it. All fields are required.
type Monitor struct {
	Membership *join.Membership
	Gossip     *gossip.Gossip
	Control    func(perigee.NodeID) http.RoundTripper
	Access     *access.Checker
	Rollouts   *worker.Rollouts
	States     *States
	Restores   *Restores
	Traffic    *traffic.Service
	History    *history.Journal
	Backups    *upload.Service
	Simulated  bool // see node.Config

	// Local reads the facts that only this node knows.
	Local        func(v *perigee.View, now time.Time) diagnosis.Local
	Ejected      func() []placement.EjectedReplica
	RestoreErr   func() error
	SpentBudgets func(context.Context) map[string]admin.BudgetState
	Certificates func(context.Context) []admin.CertStatus
}

func (mon *Monitor) self() perigee.NodeClaims { return mon.Membership.Identity.Claims() }

// Status returns the status with the problems that this node sees by itself, as far as a key may see them.
func (mon *Monitor) Status(key perigee.KeyID) admin.Status {
	return mon.judge(mon.statusWith(mon.States.localSurvey(mon.Gossip.View(), "")), key)
}

// ClusterStatus returns the status with the problems of all running nodes, as far as a key may see them.
func (mon *Monitor) ClusterStatus(ctx context.Context, key perigee.KeyID) admin.Status {
	limited, cancel := context.WithTimeout(ctx, peerProblemsTimeout)
	defer cancel()
	var symptoms, budgets, certificates, fromPeers []admin.Problem
	var backups admin.BackupStatus
	var all sync.WaitGroup
	all.Go(func() { symptoms = mon.symptomProblems(ctx, key) })
	all.Go(func() { budgets = mon.budgetProblems(limited, key) })
	all.Go(func() { certificates = mon.missingCertificateProblems(limited) })
	all.Go(func() { fromPeers = mon.peerProblems(ctx) })
	all.Go(func() { backups = mon.BackupStatus(limited) })
	survey := mon.States.Survey(ctx, "")
	all.Wait()
	s := mon.statusWith(survey)
	s.Problems = slices.Concat(s.Problems, symptoms, budgets, certificates, fromPeers, diagnosis.BackupProblems(backups))
	s.Problems = diagnosis.MergeNeedsDeploy(s.Problems)
	s.Problems = append(s.Problems, mon.missingBackupHints(backups)...)
	for _, d := range backups.Destinations {
		d.Functions, d.Error = nil, "" // the key may have a scope
		s.Backups = append(s.Backups, d)
	}
	return mon.judge(s, key)
}

// statusWith returns the status with the problems that this node sees by itself. It has no verdict yet.
func (mon *Monitor) statusWith(survey *diagnosis.StateSurvey) admin.Status {
	snapshot := mon.snapshot()
	v, me, members := snapshot.View, snapshot.Self, snapshot.Members
	snapshot.Local, snapshot.Functions, snapshot.State = mon.Local(v, snapshot.Now), mon.functions(v), survey
	s := admin.Status{
		Node:      me.ID,
		Region:    me.Region,
		Cluster:   v.Desired.Cluster,
		Epoch:     mon.Membership.Epoch,
		Domain:    v.Desired.Domain,
		Version:   perigee.Version,
		Manifests: feature.Level,
		Functions: len(v.Desired.Functions),
		State:     v.Desired.Digest,
		Disk:      snapshot.Disk,
		Rotten:    snapshot.CorruptFiles,
		Genesis:   mon.Membership.GenesisDigest,
		Record:    mon.Membership.GenesisRecord,
		Now:       mon.Gossip.Now(),
	}
	if err := cmp.Or(snapshot.NotReady, snapshot.TakingOver); err != nil {
		s.Why = err.Error()
	}
	s.Ready, s.Records = s.Why == "", mon.Gossip.Usage()
	s.PID, s.Upgrade = os.Getpid(), snapshot.UpgradeFailure
	s.Operators = snapshot.Operators
	s.Problems = snapshot.Problems()
	s.FounderNames = mon.founderNames()
	for _, p := range members {
		s.Nodes++
		if p.HasRole(perigee.RoleSigner) && peercall.Askable(p.Peer) == nil {
			s.Signers++
		}
		if p.State != perigee.NodeAlive {
			continue
		}
		s.Alive++
		if p.ID == me.ID || p.Digest == v.Desired.Digest {
			s.Agree++
		}
		if p.ID == me.ID {
			s.Addrs = slices.Insert(s.Addrs, 0, p.Addr.String())
		} else {
			s.Addrs = append(s.Addrs, p.Addr.String())
		}
	}
	return s
}

// founderNames returns the names of the keys that created or restored the cluster.
func (mon *Monitor) founderNames() map[perigee.KeyID]string {
	names := map[perigee.KeyID]string{}
	epochs, _ := record.OpenGenesis(mon.Membership.GenesisRecord) // it was verified at startup
	for _, e := range epochs {
		key := record.KeyIDOf(e.Genesis.Operator)
		if name := mon.Gossip.KeyName(key); name != "" {
			names[key] = name
		}
	}
	return names
}

// snapshot reads the facts that every diagnosis needs. The caller adds the parts that it uses.
func (mon *Monitor) snapshot() *diagnosis.Snapshot {
	return &diagnosis.Snapshot{
		Now:       time.Now(),
		Self:      mon.self(),
		View:      mon.Gossip.View(),
		Members:   mon.Gossip.Members(),
		Operators: mon.Gossip.Operators(),
		Ejected:   mon.Ejected(),
		Simulated: mon.Simulated,
	}
}

func (mon *Monitor) functions(v *perigee.View) diagnosis.Functions {
	return diagnosis.Functions{
		Releases:        mon.releases(v),
		PendingRestores: mon.Restores.Pending(v),
		RestoreErr:      mon.RestoreErr(),
	}
}

func (mon *Monitor) releases(v *perigee.View) map[string]diagnosis.Release {
	releases := make(map[string]diagnosis.Release, len(v.Desired.Functions))
	for name, fn := range v.Desired.Functions {
		releases[name] = diagnosis.Release{Rollout: mon.Rollouts.Of(v, fn), Split: mon.Rollouts.SplitOf(v, fn)}
	}
	return releases
}

// budgetProblems reports the functions that a key may see and whose budget is spent.
func (mon *Monitor) budgetProblems(ctx context.Context, key perigee.KeyID) []admin.Problem {
	problems, check := diagnosis.SpentBudgets(mon.SpentBudgets(ctx)), mon.Access.ForKey(key)
	return slices.DeleteFunc(problems, func(p admin.Problem) bool { return key != "" && check(p.Subject.Function) != nil })
}

// missingCertificateProblems reports the hosts for which clients get no certificate that they trust.
func (mon *Monitor) missingCertificateProblems(ctx context.Context) []admin.Problem {
	return diagnosis.MissingCertificates(mon.Gossip.View().Desired, mon.Certificates(ctx), time.Now())
}

// judge sets the verdict from the problems of the status that a key may see. The key "" is the admin socket.
func (mon *Monitor) judge(s admin.Status, key perigee.KeyID) admin.Status {
	if person, known := mon.Gossip.Person(key); key != "" && person.Role != record.TokenOperator {
		diagnosis.RestrictToScope(&s, func(function string) bool { return known && person.Scope.AllowsFunction(function) })
	}
	s.Health = diagnosis.Verdict(mon.Gossip.View().Desired, slices.DeleteFunc(s.Problems, mon.isIrrelevant))
	return s
}
