package gossip

import (
	"encoding/binary"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// merkleBucketCount is the width of the hash tree. With 60,000 records a bucket has about 240.
const merkleBucketCount = 256

// merkleTree summarizes the record set for anti-entropy. The root covers 256 bucket digests, each computed from sorted
// record IDs. It depends only on the set, so it needs no durable counters and detects records lost from disk. Bucket 0
// is reserved for authorization records, so that a new node fetches permissions first.
type merkleTree struct {
	ids           [merkleBucketCount][]perigee.Digest // sorted
	bucketDigests [merkleBucketCount]perigee.Digest
	root          perigee.Digest
}

func newMerkleTree() merkleTree {
	var t merkleTree
	all := map[int]bool{}
	for b := range merkleBucketCount {
		all[b] = true
	}
	t.rehash(all)
	return t
}

func bucketOf(e *recordEntry) int {
	if e.isAuthRecord() {
		return 0
	}
	return 1 + int(binary.BigEndian.Uint16(e.id[:2]))%(merkleBucketCount-1)
}

// insert adds record IDs and returns the buckets that need rehashing.
func (t *merkleTree) insert(entries []*recordEntry) map[int]bool {
	touched := map[int]bool{}
	var fresh [merkleBucketCount][]perigee.Digest
	for _, e := range entries {
		b := bucketOf(e)
		touched[b] = true
		fresh[b] = append(fresh[b], e.id)
	}
	for b := range touched {
		slices.SortFunc(fresh[b], compareDigests)
		t.ids[b] = mergeSorted(t.ids[b], fresh[b])
	}
	return touched
}

// mergeSorted merges one sorted list into another in place. It works backwards, so small additions are cheap.
func mergeSorted(list, more []perigee.Digest) []perigee.Digest {
	old := len(list)
	list = append(list, more...)
	for to := len(list) - 1; len(more) > 0; to-- {
		if last := len(more) - 1; old > 0 && compareDigests(list[old-1], more[last]) > 0 {
			old--
			list[to] = list[old]
		} else {
			list[to], more = more[last], more[:last]
		}
	}
	return list
}

// remove deletes a record ID and returns the bucket that needs rehashing.
func (t *merkleTree) remove(e *recordEntry) int {
	b := bucketOf(e)
	if at, ok := slices.BinarySearchFunc(t.ids[b], e.id, compareDigests); ok {
		t.ids[b] = slices.Delete(t.ids[b], at, at+1)
	}
	return b
}

func (t *merkleTree) rehash(touched map[int]bool) {
	for b := range touched {
		t.bucketDigests[b] = digest.Sum(concatDigests(t.ids[b]))
	}
	if len(touched) > 0 {
		t.root = digest.Sum(t.concatBucketDigests())
	}
}

// concatBucketDigests returns the concatenated bucket digests.
func (t *merkleTree) concatBucketDigests() []byte { return concatDigests(t.bucketDigests[:]) }

func concatDigests(ds []perigee.Digest) []byte {
	b := make([]byte, 0, len(ds)*len(perigee.Digest{}))
	for _, d := range ds {
		b = append(b, d[:]...)
	}
	return b
}

// splitDigests reverses concatDigests. ok is false if the length is not a multiple of the digest size.
func splitDigests(b []byte) (ds []perigee.Digest, ok bool) {
	const size = len(perigee.Digest{})
	if len(b)%size != 0 {
		return nil, false
	}
	ds = make([]perigee.Digest, len(b)/size)
	for i := range ds {
		copy(ds[i][:], b[i*size:])
	}
	return ds, true
}
