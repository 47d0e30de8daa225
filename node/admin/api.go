// Package admin defines a node's admin API: its JSON types, a Client, a UserClient that signs changes with a user's key,
// and the admin socket. The handlers are in node/adminapi.
//
// The API is served on the admin socket and on the mesh port (ALPN perigee-admin/1). docs/reference/admin-api.md lists
// the routes and the keys that may use them, and shows how to connect.
//
// The example of package node deploys a function with this package.
package admin

import (
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/placement"
)

// Status is a node's report on itself and its cluster.
type Status struct {
	Node      perigee.NodeID        `json:"node"`
	Region    perigee.Region        `json:"region"`
	Cluster   perigee.ClusterID     `json:"cluster"`
	Epoch     uint32                `json:"epoch"` // incremented by each restore from a backup
	Domain    string                `json:"domain"`
	Version   string                `json:"version"`
	Manifests uint32                `json:"manifests"` // supported manifest version; see perigee.Row
	Ready     bool                  `json:"ready"`
	Why       string                `json:"why,omitempty"` // why the node is not ready
	Nodes     int                   `json:"nodes"`         // known members, including this node
	Alive     int                   `json:"alive"`
	Signers   int                   `json:"signers"` // signers that are up
	Functions int                   `json:"functions"`
	State     perigee.Digest        `json:"state"`            // digest of the cluster metadata; equal on nodes that are in sync
	Agree     int                   `json:"agree"`            // alive nodes with the same digest, this one included
	Disk      string                `json:"disk,omitempty"`   // description of a disk problem, if any
	Rotten    int                   `json:"rotten,omitempty"` // corrupt files found and repaired since startup
	Records   perigee.MetadataUsage `json:"records"`          // size of the cluster metadata on this node
	Genesis   perigee.Digest        `json:"genesis"`
	Record    []byte                `json:"genesis_record"`
	Now       record.HLC            `json:"now"` // timestamp to use for a new record
	Addrs     []string              `json:"addrs"`
	Operators []perigee.KeyID       `json:"operators"` // keys with the operator role
	PID       int                   `json:"pid"`
	Upgrade   string                `json:"upgrade,omitempty"` // why the last upgrade failed
	// FounderNames has the names of the keys that created or restored the cluster. TokenStatus names all other keys.
	FounderNames map[perigee.KeyID]string `json:"founder_names,omitempty"`
	// Backups has the destinations of continuous backup, without their functions. Only ClusterStatus sets it.
	Backups []BackupDestination `json:"backups,omitempty"`
	Health
}

// NodeStatus is one member as this node sees it.
type NodeStatus struct {
	perigee.Peer
	Self  bool             `json:"self,omitempty"`
	RTT   perigee.Duration `json:"rtt,omitempty"`   // measured; 0 = not connected
	Over  string           `json:"over,omitempty"`  // transport: "udp", "tcp", "relay" or "reverse"; "" = not connected
	Relay perigee.NodeID   `json:"relay,omitempty"` // the node that forwards the packets if Over is "relay"
	Seen  time.Time        `json:"seen,omitzero"`   // when a member that is down was last seen; zero = never
}

// FunctionStatus describes a function with its planned and actual replicas.
type FunctionStatus struct {
	*perigee.Function
	Heads    []perigee.Digest `json:"heads"`          // latest signed records that select the live revision; the next deploy lists them as parents
	Past     []perigee.Digest `json:"past,omitempty"` // earlier records that selected a live revision, which the next deploy also replaces
	Plan     placement.Plan   `json:"plan"`
	Replicas []Replica        `json:"holders"`
	URLs     []string         `json:"urls"`
	// OutOfScope is set if the caller's key may not see the function's requests, logs and data.
	OutOfScope bool `json:"out_of_scope,omitempty"`
	// RulesChanged is set if the hard rules have changed recently. Client.Leaving then tells where they do not hold yet.
	RulesChanged bool `json:"rules_changed,omitempty"`
	// Leaving is the last result of Client.Leaving, if a command has waited for it. Nodes do not set it.
	Leaving []perigee.NodeID `json:"leaving,omitempty"`
	// LogRelay names a node inside the jurisdiction of some of the function's Durable Objects, if the queried node is in none.
	LogRelay perigee.NodeID `json:"log_relay,omitempty"`
	// Rollout is the progress of the live revision's rollout, or nil if it is complete.
	Rollout *placement.Rollout `json:"rollout,omitempty"`
	// SplitStatus is the state of the function's traffic split, or nil if it has none. After an automatic rollback it
	// stays set, with the reason, until the next deploy, promotion or rollback.
	SplitStatus *placement.Split `json:"split_status,omitempty"`
	// Calls is the function's traffic, and Offers estimates the latency that an additional replica would save. Both are
	// nil without traffic, and are only set when a single function is requested.
	Calls  *placement.Calls  `json:"calls,omitempty"`
	Offers []placement.Offer `json:"offers,omitempty"`
	// NoAdvanceReplica says why some allowed region has neither a warm nor an advance replica. It is only set when a single
	// function is requested.
	NoAdvanceReplica string `json:"no_advance_replica,omitempty"`
	// Revisions lists all revisions, newest first. It is only set when a single function is requested.
	Revisions []RevisionStatus `json:"revisions,omitempty"`
}

// RevisionStatus is one revision of a function.
type RevisionStatus struct {
	ID         perigee.RevisionID `json:"id"`
	Record     perigee.Digest     `json:"record"` // digest of the signed record that defines the revision
	Author     perigee.KeyID      `json:"author"`
	AuthorName string             `json:"author_name,omitempty"` // name of the author's key, if it has one
	Created    time.Time          `json:"created"`
	Commit     string             `json:"commit,omitempty"`
	Message    string             `json:"message,omitempty"`
	Placement  perigee.Policy     `json:"placement"`
	State      string             `json:"state"` // one of the constants below
	Nodes      []perigee.NodeID   `json:"nodes"` // nodes that have the bundle
	// Failed lists the nodes on which the revision failed its canary run, if that would stop its rollout.
	Failed []perigee.NodeID `json:"failed,omitempty"`
	// Manifest is set for a revision that can still be promoted although it is no longer kept.
	Manifest *perigee.Manifest `json:"manifest,omitempty"`
}

// The states of a revision.
const (
	RevisionLive      = "live"
	RevisionConflict  = "conflict"  // lost to a concurrent deploy
	RevisionKept      = "kept"      // previously live; replicas keep its bundle for rollbacks
	RevisionCandidate = "candidate" // the new revision in a traffic split
	RevisionOld       = "old"       // only the record is retained, not the bundle
)

// SecretStatus describes a secret. Only the nodes that may run its function can decrypt the value.
type SecretStatus struct {
	perigee.Secret
	Sealed []perigee.NodeID `json:"sealed_to"`        // nodes that the value was originally encrypted for
	Used   bool             `json:"used"`             // the manifest of the live revision lists this secret
	Shared bool             `json:"shared,omitempty"` // a preview gets the value from the set for all previews; only commands set this
}

// Replica is a node that has the live revision or is planned to have it.
type Replica struct {
	Node    perigee.NodeID    `json:"node"`
	Region  perigee.Region    `json:"region"`
	Groups  []string          `json:"groups,omitempty"` // groups of regions, such as "eu", that contain Region
	State   perigee.NodeState `json:"state"`
	Planned bool              `json:"planned"`
	Wanted  perigee.Warmth    `json:"wanted"` // planned state: Warm (loaded), Held (stored) or Absent
	Warmth  perigee.Warmth    `json:"warmth"`
	Canary  perigee.Canary    `json:"trial,omitempty"` // state of the canary run on this node; 0 = passed

	Stopped bool `json:"stopped,omitempty"` // the replica of a container function is warm, but has no running instance
}

// Ready reports whether at least one planned replica is alive and all live ones have reached their planned state.
func (s *FunctionStatus) Ready() bool {
	n := 0
	for _, h := range s.Replicas {
		if h.Planned && h.State == perigee.NodeAlive {
			if h.Warmth < h.Wanted {
				return false
			}
			n++
		}
	}
	return n > 0
}

// RouteExplanation describes how a request would be routed.
type RouteExplanation struct {
	From   string                 `json:"from"`   // the location as given in the query
	Client perigee.Region         `json:"client"` // the region the client is in
	Away   perigee.Duration       `json:"away"`   // estimated latency from the client to the node that it connects to
	Passed *Passthrough           `json:"passed,omitempty"`
	Nearer *perigee.NearerGateway `json:"nearer,omitempty"` // nearer gateway offered to the client; nil if its address is unknown
	placement.RouteReport
}

// Passthrough describes TLS passthrough: the node that the client connects to forwards the encrypted connection to the
// entry node.
type Passthrough struct {
	Node   perigee.NodeID `json:"node"` // the node that the client reaches
	Region perigee.Region `json:"region"`
	Rule   string         `json:"rule"` // the rule that keeps this node from seeing the host's plaintext
}

// WhatIf describes a hypothetical change to the cluster.
type WhatIf struct {
	Lose     []string          `json:"lose,omitempty"`     // regions, region groups or nodes that are assumed to fail
	Add      []placement.Added `json:"add,omitempty"`      // nodes that join
	Rate     float64           `json:"rate,omitempty"`     // multiplier for the current request rate; 0 = unchanged
	Manifest *perigee.Manifest `json:"manifest,omitempty"` // manifest of a function to deploy
}

// TokenStatus describes a token. It does not include the token's secret.
type TokenStatus struct {
	ID       perigee.KeyID    `json:"id"`
	Kind     record.TokenKind `json:"kind"`
	Region   perigee.Region   `json:"region,omitempty"`
	Signer   perigee.NodeID   `json:"signer"`
	Roles    []perigee.Role   `json:"roles,omitempty"` // roles of the node that joins
	Expires  time.Time        `json:"expires"`
	Redeemed string           `json:"redeemed,omitempty"` // the node or key that redeemed the token
	Revoked  bool             `json:"revoked,omitempty"`
	Scope    record.Scope     `json:"scope"` // restrictions of a deploy key
	// Name is the current name of the key that redeemed the token, or the name that it will get.
	Name string `json:"name,omitempty"`
	// KeyRevoked reports that the key registered with this token was revoked.
	KeyRevoked bool `json:"key_revoked,omitempty"`
	// UsedAt is when the token was redeemed.
	UsedAt time.Time `json:"used_at,omitzero"`
}

// DeployEvent is one line of the streamed response to a deploy. The last line has Done or Error set.
type DeployEvent struct {
	Step     string             `json:"step,omitempty"` // one of the constants below
	Node     perigee.NodeID     `json:"node,omitempty"`
	Detail   string             `json:"detail,omitempty"`
	Failed   bool               `json:"failed,omitempty"` // the probe failed, but the deploy continues
	Revision perigee.RevisionID `json:"revision,omitempty"`
	Stored   []perigee.NodeID   `json:"stored,omitempty"` // nodes with the records on disk
	Done     bool               `json:"done,omitempty"`
	Error    string             `json:"error,omitempty"`
	Code     string             `json:"code,omitempty"`   // set with Error: CodeRestarting, CodeUploadUnusable, or "" for any other cause
	Output   string             `json:"output,omitempty"` // set with Error: the output of a program that failed to start
	Data     []byte             `json:"data,omitempty"`   // set with StepOutput
	Sent     perigee.Bytes      `json:"sent,omitempty"`   // set with StepSending, StepUploading and StepUploaded
	Total    perigee.Bytes      `json:"total,omitempty"`
}

// CodeRestarting is the error code of a deploy that was aborted because a new process took over the node. The deploy
// had no effect and can be retried. A deploy needs this code in place of status 503 because its response starts, with
// status 200, before the outcome is known.
const CodeRestarting = "restarting"

// The steps of a deploy.
const (
	StepAdmitted = "admitted" // Node has stored, validated and loaded the bundle
	StepAnswered = "answered" // Node has probed the function; Detail has the request and the result
	StepRelease  = "release"  // Node has started the release command; Detail has the command
	StepOutput   = "output"   // Data is the report of the migrations, or the next part of the release command's output
	StepReleased = "released" // the release command has succeeded
	StepCopied   = "copied"   // Node has stored a second copy
	StepWaiting  = "waiting"  // Node cannot accept the bundle now; Detail has the reason
	StepRecorded = "recorded" // the revision is live

	StepSending  = "sending"  // the client is sending the missing bytes of the bundle or the engine; Detail says which
	StepResuming = "resuming" // the client tries again after an upload failed; Detail has the reason

	StepUploading = "uploading" // the client has sent Node part of a container's missing layers
	StepUploaded  = "uploaded"  // Node has all layers; Detail says how many were sent
	StepCopying   = "copying"   // Node is downloading layers for the second copy
)

// Placed is the outcome of a change of placement.
type Placed struct {
	Changed bool             `json:"changed"`           // false if the placement was already in effect
	Stored  []perigee.NodeID `json:"stored,omitempty"`  // nodes with the record on disk
	Brought perigee.NodeID   `json:"brought,omitempty"` // node that received the bundle first, because no new replica had it
}

// Usage is the resource usage of functions on all nodes that responded.
type Usage struct {
	Nodes []UsageNode  `json:"nodes"`
	Rows  []usage.Row  `json:"rows"` // summed over the nodes of a region
	Total usage.Counts `json:"total"`
}

// UsageNode describes one node's contribution to a usage report.
type UsageNode struct {
	Node    perigee.NodeID `json:"node"`
	Region  perigee.Region `json:"region"`
	Since   time.Time      `json:"since,omitzero"`    // when the node started counting
	At      time.Time      `json:"as_of,omitzero"`    // when the node responded
	Missing string         `json:"missing,omitempty"` // why the node did not respond; the totals exclude it
}

// LogEvent is one line of a log stream. Apart from Node, exactly one field is set.
type LogEvent struct {
	Node     perigee.NodeID `json:"node,omitempty"`
	Line     *LogLine       `json:"line,omitempty"`
	Missed   uint64         `json:"missed,omitempty"`    // lines dropped because of a slow reader or the size limit
	Error    string         `json:"error,omitempty"`     // why the node's logs are unavailable
	CaughtUp bool           `json:"caught_up,omitempty"` // all buffered lines have been sent
	Omitted  string         `json:"omitted,omitempty"`   // says that a jurisdiction keeps some of the node's lines from the queried node
	Kept     *Kept          `json:"kept,omitempty"`      // precedes the node's lines
}

// LogLine is a line of guest output or the reason a request failed. It is safe to print to a terminal.
type LogLine struct {
	Time     time.Time          `json:"time"`
	Node     perigee.NodeID     `json:"node"`
	Region   perigee.Region     `json:"region"`
	Function string             `json:"function"`
	Revision perigee.RevisionID `json:"revision"`
	Host     string             `json:"host,omitempty"`    // of the request; "" unless that ran on the same node
	Request  string             `json:"request,omitempty"` // request ID, as in the Perigee-Receipt header; "" during guest startup
	Trace    string             `json:"trace,omitempty"`   // trace ID; "" unless the request is sampled
	Level    string             `json:"level"`             // DEBUG, INFO, WARN or ERROR
	Text     string             `json:"text"`
}

// Ack lists the nodes that have persisted the records, starting with the queried node.
type Ack struct {
	Stored []perigee.NodeID `json:"stored"`
}

type APIError struct {
	Error string           `json:"error"`
	Heads []perigee.Digest `json:"heads,omitempty"` // latest signed records for the function's name, which a new deploy lists as parents
	Past  []perigee.Digest `json:"past,omitempty"`  // earlier records that selected a live revision, which a new deploy also replaces
}
