// Package backupfile reads and writes backup files in a single pass with little memory. It verifies their structure,
// digests and signature. Package gossip interprets the records, and package node/join restores them. This package
// opens no files and starts no goroutines.
//
// # Format, version 1
//
// A file is "PGBAK\x00\x00\x01" and entries: kind, 1 byte; length, 8 bytes, big-endian; that many bytes.
//
//	1 head    deterministic CBOR of Head; once, first
//	2 record  a signed record (package record), as it is
//	3 bundle  the BLAKE3 digest of an archive, 32 bytes, and the archive
//	5 state   the length of a function's name, 1 byte; the name; a part of the function's dump (package kv)
//	6 store   like state, for a part that starts with SnapshotPrefix
//	7 cells   empty; present if a function has cells, whose store entries have names such as chat@3
//	4 end     once, last: the Ed25519 signature, by the node of the head's chain, over the ASCII text
//	          "perigee backup v1\x00" and the BLAKE3 digest of all bytes before this entry
//
// A bundle that starts with "perigee fallbacks v1\n" is not an archive. The rest of it is a JSON array of Fallback.
// Neither is a bundle that starts with "perigee history v1\n", which holds a node's journal (package history),
// one that starts with "perigee addresses v1\n", which holds Addresses in JSON,
// one that starts with "perigee contents v1\n", which holds Contents in JSON,
// or one that starts with "perigee stale state v1\n", which holds a JSON array of StaleState.
//
// The signature detects truncation, corruption and removed entries. All records precede the first bundle. Releases
// without buckets can read a backup only if it has no state entries, and releases without SQL databases and blobs
// only if it has no store entries. Releases without cells reject a cells entry.
package backupfile

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

const (
	magic           = "PGBAK\x00\x00\x01"
	signaturePrefix = "perigee backup v1\x00"
	entryHeaderSize = 1 + 8
	digestSize      = 32
)

// Size limits for reading.
const (
	MaxRecords           = 1 << 30   // total size limit of all records in bytes: four times a cluster's limit
	MaxBundle            = 16 << 30  // size limit of one bundle or layer in bytes
	maxKeyValuePartBytes = 64 << 20  // size limit of one part of a function's key-value data
	maxHeaderBytes       = 512 << 10 // enough for a genesis record and a certificate chain
)

type entryKind byte

const (
	kindHeader entryKind = 1
	kindRecord entryKind = 2
	kindBundle entryKind = 3
	kindEnd    entryKind = 4
	kindState  entryKind = 5
	kindStore  entryKind = 6
	kindCells  entryKind = 7
)

// SnapshotPrefix starts each part of the dump of a function that has more than buckets.
const SnapshotPrefix = "perigee snapshot v1\n"

// Head identifies the cluster, the author and the time of a backup.
type Head struct {
	_         struct{}       `cbor:",toarray"`
	Genesis   []byte         // the genesis record written when the cluster was created or last restored
	Node      perigee.NodeID // the node that wrote the backup
	Chain     [][]byte       // the node's certificate chain, DER, leaf first, without the root
	CreatedAt record.HLC
}
