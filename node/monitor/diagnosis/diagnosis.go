// Package diagnosis finds the problems that `perigee status` reports, with their causes and next steps. It is a pure
// function of a Snapshot: it does no I/O and reads no clock. Package monitor gathers the facts.
//
// To report a new problem, describe it in package admin, write a rule and list it in Snapshot.rules. If only
// one node can see the problem, also add its facts to Local.
package diagnosis

import (
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle/exposure"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/internal/sys/timeslice"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
	"github.com/perigee-edge/perigee/node/object"
	"github.com/perigee-edge/perigee/node/routeprofile"
	"github.com/perigee-edge/perigee/node/trigger/cron"
	"github.com/perigee-edge/perigee/node/trigger/queue"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/node/workflow"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/retention"
)

// Snapshot is what one node knows at one moment.
type Snapshot struct {
	Now       time.Time
	Self      perigee.NodeClaims
	View      *perigee.View
	Members   []gossip.Member
	Operators []perigee.KeyID
	Ejected   []placement.EjectedReplica // by this node's gateway
	State     *StateSurvey
	Simulated bool // the nodes are those of `perigee dev`

	Functions
	Local
}

// Functions has the facts about functions that the View does not hold.
type Functions struct {
	Releases        map[string]Release // by function
	PendingRestores []admin.RestoreNeed
	RestoreErr      error // why this node failed to load a backup
}

// Release is the progress of a function's latest deploy. Either field may be nil.
type Release struct {
	Rollout *placement.Rollout
	Split   *placement.Split
}

// Local has the facts that only the components of this node know.
type Local struct {
	// A restored cluster
	Drill       bool
	HasRestored func(group string) bool // see kv.Service.HasRestored; optional

	// The process and its disk
	NotReady         error
	TakingOver       error // set until the previous process knows that this one serves
	UpgradeFailure   string
	Disk             string // "" if the disk is fine
	DiskSpace        string // "" unless the disk is almost full
	DiskUsage        []DiskUse
	HistoryLosses    []retention.Loss
	CorruptFiles     int
	UnknownRecords   int
	Quarantined      []gossip.QuarantinedRecord
	OverfullWarnings []string

	// Resources that functions share
	CPU      timeslice.Usage
	CPUError error // why the CPU cannot run WebAssembly
	Memory   []runtime.MemoryUse

	// The latest refusals; a zero time means never
	OutboundRefusedAt time.Time
	OutboundCalls     map[string]int // by function, at that time
	ConnectionsFullAt time.Time      // max_connections or the limit on open files
	ClientCrowdedAt   time.Time      // max_connections_per_ip

	LacksHTTP2Limits bool // see edgeproxy.Proxy.LacksHTTP2Limits

	// Connections to other nodes
	Clocks            gossip.Clocks
	ClockVerdict      clustertime.Verdict
	ClockVerdictAge   time.Duration
	IsolationWarnings []string
	MeshPort          uint16
	OverTCP           []string // the peers that UDP does not reach
	TCPError          string   // why the TCP fallback is unavailable
	Detours           []peerlink.Detour
	Links             []peerlink.Quality

	// Certificates
	CertificateWarnings []string
	CertificateFaults   []certs.Fault
	BehindProxy         bool      // the node has trusted proxies
	WebCAExpires        time.Time // zero if unknown
	IssuerFailure       string    // why the public CA is unreachable
	IssuerFailingSince  time.Time

	// Geolocation and DNS
	Arrivals          gateways.Arrivals
	GeoDatabaseErrors []string
	DNS               *DNSSettings // nil if this node is no name server

	// Functions that run here
	BlockedHosts     []routeprofile.Block // covers the functions whose routes this node collects
	QueueWarnings    []queue.Warning
	Schedules        []cron.Stats
	WriteOverloads   []group.Overload
	FailingStores    []group.FailingStore
	BufferRefusals   []string // function names
	LockedDatabases  []pagedb.Contention
	TenantMigrations []sqldb.LocalMigrations
	ObjectFailures   []object.Failure
	Workflows        []workflow.Condition
	InstanceFailures []worker.InstanceFailure

	ContainerFailures []worker.ContainerFailure
	StaleSecrets      []worker.StaleSecrets
	RepeatedStartups  map[perigee.RevisionID]bool   // see runtime.Runtime.RepeatedStartups
	SharedRandomness  map[perigee.RevisionID]string // see runtime.Runtime.SharedRandomness
	Exposures         map[perigee.RevisionID]exposure.Signs
	ContainerFiles    []worker.ContainerFiles
	SandboxError      error // why the sandbox service does not respond
	WorkerdError      error // why the node cannot use the workerd on its machine
}

// processProblems reports that this node is not ready, or has a problem with its disk.
func (s *Snapshot) processProblems(notReady error) []admin.Problem {
	status := admin.Status{
		Node:   s.Self.ID,
		Region: s.Self.Region,
		Ready:  notReady == nil,
		Disk:   s.Disk,
		Rotten: s.CorruptFiles,
	}
	if notReady != nil {
		status.Why = notReady.Error()
		if self := s.View.Observed.Nodes[s.Self.ID]; self != nil && self.Draining {
			status.Why += "; to put it back into service, stop it and start it again"
		}
	}
	return status.OwnProblems()
}
