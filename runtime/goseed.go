package runtime

import (
	crand "crypto/rand"
	"encoding/binary"
	"math/rand/v2"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// goSeeds holds the addresses of the Go runtime's random number generators, which math/rand uses, in a guest's memory
// image. They are reseeded for each request. Otherwise, all requests would get the same random numbers.
type goSeeds []uint32

// Field offsets in internal/chacha8rand.State, which is unchanged since Go 1.22 and also backs rand.ChaCha8. It holds a
// block of 32 numbers, the seed, the index of the next number, the count of valid numbers, and a block counter that
// advances in steps of 4.
const (
	seedAt    = 32 * 8
	nextAt    = seedAt + abi.SeedBytes
	countAt   = nextAt + 4
	blockAt   = countAt + 4
	stateSize = blockAt + 8
)

var le = binary.LittleEndian

// findGoSeeds locates the generators. seed is the address that received the runtime's first random bytes. One generator
// directly follows it, and the others are at lower addresses. The result is nil if the guest is not a Go program or
// uses a Go release with a different layout.
func findGoSeeds(memory []byte, seed uint32) (found goSeeds) {
	first := int(seed) + abi.SeedBytes
	if seed == 0 || first+stateSize > len(memory) || !isGenerator(memory[first:]) {
		return nil
	}
	for at := first % 8; at+stateSize <= first; at += 8 {
		if isGenerator(memory[at:]) {
			found = append(found, uint32(at))
		}
	}
	if len(found) > 0 {
		found = append(found, uint32(first))
	}
	return found
}

// isGenerator reports whether b starts with a generator state, by recomputing the block from its seed.
func isGenerator(b []byte) bool {
	next, count, block := le.Uint32(b[nextAt:]), le.Uint32(b[countAt:]), le.Uint32(b[blockAt:])
	if next > count || block%4 != 0 || block > 12 || count != 32 && (count != 28 || block != 12) {
		return false
	}
	text := binary.BigEndian.AppendUint64([]byte("chacha8:"), uint64(block)*8)
	var made rand.ChaCha8
	if made.UnmarshalBinary(append(text, b[seedAt:nextAt]...)) != nil {
		return false
	}
	for i := range count {
		if made.Uint64() != le.Uint64(b[8*i:]) {
			return false
		}
	}
	return true
}

// reseed gives the generators new seeds.
func (s goSeeds) reseed(memory []byte) {
	for _, at := range s {
		b := memory[at:][:stateSize]
		seed := b[seedAt:nextAt]
		_, _ = crand.Read(seed) // never fails
		made := rand.NewChaCha8([abi.SeedBytes]byte(seed))
		for i := range 32 {
			le.PutUint64(b[8*i:], made.Uint64())
		}
		le.PutUint32(b[nextAt:], 0)
		le.PutUint32(b[countAt:], 32)
		le.PutUint32(b[blockAt:], 0)
	}
}
