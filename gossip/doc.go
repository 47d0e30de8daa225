// Package gossip replicates cluster metadata and node status between nodes and publishes them as a perigee.View. It is
// the only writer of the View. Package placement, not this one, decides where functions run and where requests go.
//
// The View has two parts. Desired is the configuration that users requested. It is a CRDT: a set of signed records that
// every node stores on disk and reduces to functions, regions and permissions. Observed is the in-memory status of each
// node. It combines the signed status that a node publishes (a "row", see perigee.Row) with liveness information from
// SWIM membership (memberlist) and from this node's own calls. Membership data does not authenticate a node, so names,
// locations and addresses come from rows, which are verified by certificate.
//
// # Reducing records
//
// Records are ordered by hybrid logical clock (HLC) timestamp, then by ID. Authorization records (genesis, token,
// redeem, revoke) are replayed in that order to determine each key's permissions; see authState. Any other record is
// effective if its key had permission to write it and had not yet been revoked. Ineffective records are stored too,
// because a later arrival can change which records are effective, and nodes with the same records must agree regardless
// of arrival order.
//
// A pointer record selects a function's live revision. Its parents are the pointers that its author saw and replaced.
// Pointers that have not been replaced are called heads. The latest head wins, and the others are reported as conflicts
// until a new pointer replaces them all. If two functions claim the same route, the older uninterrupted claim wins.
// Only previews depend on the clock: each node drops them when they expire (previews.go).
//
// A revision that needs a later release (see feature.NeededBy) takes effect without a check of its manifest, so that it
// keeps its routes and replaces its predecessors. A node accepts it from its disk and its peers, but not from a user.
//
// # Garbage collection
//
// A record is removed only when it is obsolete, meaning that no future record could make it relevant again. This
// depends only on the record set (gc.go), so each node collects independently as records arrive and rejects obsolete
// records that are sent again. They remain in the log until it is compacted. Each pointer lists the pointers it
// replaced, under a user's signature, so a pointer that reappears after a year is not mistaken for a concurrent one. A
// cutoff confirmed by every member would stall on a dead node, and expiring tombstones would let old records come back.
//
// # Disk format
//
// The snapshot, state.snap, consists of "PGSNP\x00\x00\x01", a 32-byte MAC (the seal), and entries. Later records go to
// state.log, which consists of "PGLOG\x00\x00\x01" and entries. An entry is a 4-byte length, a 4-byte CRC32C of the
// length and the record, and the record itself (see package record). Integers are big-endian. An entry is fsynced
// before it is acknowledged. Compaction replaces first the snapshot and then the log; duplicates left by a crash
// between the two steps are ignored.
//
// The MAC key is private to the node. Entries of a snapshot with a valid MAC were verified before they were written and
// are not verified again at startup. The log, and a snapshot with an invalid MAC, are verified record by record. If old
// logins make up most of the state, startup reads state.pack instead, a copy of the snapshot in which they are
// compressed (logins.go).
//
// Corrupt bytes are skipped and saved in state.log.bad, and the lost records are fetched from peers. Records that this
// release cannot read stay on disk, including those that crash it (see quarantine.go, which uses reading.json). The
// file peers.json holds the members' last known addresses, which are only a hint.
//
// # Wire protocol
//
// Messages are CBOR maps (see package record) of at most 8 MiB. They are posted over the mesh's mutually authenticated
// control connections:
//
//	/gossip/sync   Merkle root and digest of row versions -> the peer's root, plus its bucket digests
//	               and row versions if they differ
//	/gossip/rows   rows, and IDs of nodes whose rows are needed -> the requested rows
//	/gossip/ids    bucket numbers -> IDs of the records in those buckets
//	/gossip/get    record IDs -> records
//	/gossip/push   records and rows -> IDs of the records that the peer now has on disk
//
// New data is pushed immediately: to every peer in a small cluster, otherwise to a few peers that forward it once. In
// addition, each node runs anti-entropy with one peer every second, using a Merkle tree of record IDs with a root and
// 256 buckets. The tree depends only on the current records, so it also repairs data lost from a disk, whereas version
// vectors would need durable counters. Membership packets and streams also use the mesh.
//
// Rows are distributed in two tiers, because a hundred nodes that pushed everything to everyone would each transfer a
// megabyte per second. Changes that affect routing are pushed to all nodes. Load figures and digests are pushed only
// within the region, at up to 20 rows per second for the whole region. They reach other regions through anti-entropy,
// which replaces a row at most every three seconds, or less often in a large cluster. Unchanged rows are not pushed.
// Anti-entropy uses six peers that rotate hourly, so an idle node has few connections. memberlist is used only for
// membership: its own messages starve user broadcasts, and its full state exchange takes minutes at 1,000 nodes.
//
// A node whose release is no longer supported exchanges only rows, and appears in the View as dead (unsupported.go).
//
// # Core and driver
//
// Core implements the protocol as a pure state machine that turns events into effects. The simulator runs the same
// code. Gossip drives the Core and supplies the network, the log, the clock and membership.
//
// # Goroutines
//
// New starts no goroutines. Run owns and stops all of them, except that a memberlist probe in progress may continue for
// about a second after Run returns. Events are processed one at a time on the goroutine that delivers them. That
// goroutine also writes any new records, and concurrent writers share one fsync.
package gossip
