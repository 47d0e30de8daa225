package perigee

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// KeptStore describes a bucket on one node. With Kind, it describes a SQL database or a blob store, whose name is in Bucket.
type KeptStore struct {
	Function string       `json:"function"`
	Bucket   string       `json:"bucket"`
	Node     NodeID       `json:"node"`
	ID       string       `json:"id"`   // selects the bucket for Export on that node
	Role     string       `json:"role"` // the bucket's role on this node, such as kv.KeptPrimary or kv.KeptCopy
	Keys     int          `json:"keys"`
	Bytes    int64        `json:"bytes"`
	Since    time.Time    `json:"since,omitzero"`  // when the bucket was created, removed or set aside
	Until    time.Time    `json:"until,omitzero"`  // when the bucket will be deleted
	Whole    time.Time    `json:"whole,omitzero"`  // when a copy was last known to be up to date
	Number   uint64       `json:"number"`          // generation of the primary, which is the first part of the ETags of new writes
	Limits   BucketLimits `json:"limits,omitzero"` // the bucket's settings
	Copy     string       `json:"copy,omitempty"`  // with kv.KeptAside: selects the whole copy for Reinstate and Discard on that node

	Kind         string    `json:"kind,omitempty"`          // "" for a bucket, KindSQL, KindBlob or KindObjects
	Bookmark     string    `json:"bookmark,omitempty"`      // a database's position
	HistoryBytes int64     `json:"history_bytes,omitempty"` // size of its earlier versions
	HistorySince time.Time `json:"history_since,omitzero"`  // the earliest time to which it can be restored
	Location     string    `json:"location,omitempty"`      // "s3:NAME" for a blob store whose objects are not on the nodes
	Many         bool      `json:"many,omitempty"`          // the database is only the catalog of tenants, whose data is in a namespace
	Cell         uint16    `json:"cell,omitempty"`          // the group that has this part of a namespace
}

// The values of KeptStore.Kind. The ID of such an entry is its kind, a colon and its name.
const (
	KindSQL     = "sql"
	KindBlob    = "blob"
	KindObjects = "objects" // a namespace of Durable Objects
)

// Group returns the name of the entry's Raft group, such as chat or chat@3.
func (k KeptStore) Group() string { return CellKey{Function: k.Function, Cell: k.Cell}.Name() }

// HasData reports whether the store has any contents. One in an S3 service is assumed to have some.
func (k KeptStore) HasData() bool {
	hasPages := k.Kind == KindSQL && k.Bytes > 0
	return k.Keys > 0 || hasPages || k.Location != ""
}

// BucketLimits holds a bucket's limits. A zero field means no limit, unless its comment says otherwise.
type BucketLimits struct {
	Age     time.Duration `json:"age,omitempty"`     // an entry expires this long after its last write
	Size    int64         `json:"size,omitempty"`    // maximum size on disk, in bytes
	History int           `json:"history,omitempty"` // number of previous values kept per key
	Forget  time.Duration `json:"forget,omitempty"`  // tombstones expire after this time, although a crash may then restore the deleted value; for 0, see Remembers
}

// Remembers returns the minimum time for which a deleted key's tombstone is kept, unless the value would have expired
// by then. A standby that was offline for longer must resynchronize from scratch.
func (l BucketLimits) Remembers() time.Duration { return cmp.Or(l.Forget, 7*24*time.Hour) }

// ExportedKey is one line of the export of a bucket.
type ExportedKey struct {
	Key      string    `json:"key"`
	Value    *string   `json:"value,omitempty"`  // set if the value is text
	Base64   []byte    `json:"base64,omitempty"` // set if the value is binary
	Type     string    `json:"type,omitempty"`
	ETag     string    `json:"etag"`
	Modified time.Time `json:"modified"`
}

// Data returns the value.
func (e *ExportedKey) Data() []byte {
	if e.Value != nil {
		return []byte(*e.Value)
	}
	return e.Base64
}

// CopiedState is the result of copying a function's data to a preview.
type CopiedState struct {
	Stores []KeptStore `json:"stores"`          // the stores that were copied, as the source has them
	Empty  []string    `json:"empty,omitempty"` // the preview's other stores, such as "bucket carts"
	// LeftOut has the numbers of the cells whose jurisdiction excludes this node. Calls to their objects fail in the preview.
	LeftOut []uint16 `json:"left_out,omitempty"`
}

// Replication describes how a function's state is protected at present.
type Replication struct {
	Guarantee Guarantee `json:"guarantee"`
	Primary   NodeID    `json:"primary"`  // "" in a list of all state if there is no working primary
	Replicas  []Replica `json:"replicas"` // the primary comes first
	// WriteLatency is the round trip that a write waits for between nodes, in addition to a disk sync. With
	// GuaranteeMajority, so does a current read that has neither a lease nor another proof.
	WriteLatency Duration `json:"write_latency"`
	Changing     bool     `json:"changing,omitempty"` // replicas are being added, removed or exchanged
	Warning      string   `json:"warning,omitempty"`  // why the protection is weaker than it should be
	// Revision is the live revision whose placement and replication mode the primary follows. It is "" during a rollout that
	// changes the mode.
	Revision RevisionID `json:"revision,omitempty"`
	// Chooser is "auto" if the primary follows its traffic. It stays if Chooser is "operator" or group.ChosenByEarlierRelease. Only a
	// working primary reports it.
	Chooser string `json:"chooser,omitempty"`
	Advice  string `json:"advice,omitempty"` // why another primary would be faster, if one would
}

// String explains the guarantee and its cost in one sentence.
func (r Replication) String() string {
	var others []string
	for _, c := range r.Replicas {
		if c.Node != r.Primary {
			others = append(others, string(c.Node))
		}
	}
	nodes, latency := fmt.Sprintf("primary %s, copied to %s", r.Primary, strings.Join(others, " and ")), max(time.Duration(r.WriteLatency).Round(time.Millisecond), time.Millisecond)
	switch r.Guarantee {
	case GuaranteeMajority:
		return fmt.Sprintf("%s; a write waits for a majority (about %v), and failover is automatic", nodes, latency)
	case GuaranteeStandby:
		if !slices.ContainsFunc(r.Replicas, func(c Replica) bool { return c.Current && c.Node != r.Primary }) {
			return nodes + "; no copy is current, so a write may be only on the primary's disk, and failover is manual and can lose it"
		}
		if len(others) > 1 {
			return fmt.Sprintf("%s; a write waits for a second node (about %v), and failover is manual while the replicas change", nodes, latency)
		}
		return fmt.Sprintf("%s; a write waits for both nodes (about %v), and failover is manual until a third node is allowed", nodes, latency)
	case GuaranteeAsync:
		return nodes + "; a write waits only for the primary's disk, and failover is manual and can lose the last writes"
	}
	return fmt.Sprintf("only on %s; a write waits only for its disk, and losing that disk loses the state", r.Primary)
}

// Guarantee says when a write is acknowledged, and what the loss of the primary means.
type Guarantee string

// The guarantees, from the strongest to the weakest.
const (
	GuaranteeMajority Guarantee = "majority" // a write is stored on two of three disks; failover is automatic
	GuaranteeStandby  Guarantee = "standby"  // a write is stored on both disks while the standby is reachable; failover is manual
	GuaranteeAsync    Guarantee = "async"    // a write is stored on the primary's disk; failover is manual and can lose the last writes
	GuaranteeSingle   Guarantee = "single"   // a write is stored on a single node
)

// Replica is a copy of a function's state.
type Replica struct {
	Node    NodeID `json:"node"`
	Voter   bool   `json:"voter"`
	Current bool   `json:"current"` // the replica is reachable and up to date
	// Confirmed is when the replica was last known to be up to date. It is set only while there is no primary.
	Confirmed time.Time `json:"confirmed,omitzero"`
}

// ReadReplicaStatus describes a copy that only serves local reads. It is no member of its group.
type ReadReplicaStatus struct {
	Node    NodeID `json:"node"`
	Current bool   `json:"current"`           // it is within group.MaxStaleness, so it serves reads
	Resting bool   `json:"resting,omitempty"` // it receives the writes, but is confirmed only at the next request
	// Confirmed is when it last had all acknowledged writes. It is zero if that is unknown, as during the first copy.
	Confirmed time.Time `json:"confirmed,omitzero"`
	Problem   string    `json:"problem,omitempty"` // why it is not current, unless it is just being copied
}
