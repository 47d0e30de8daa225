package runtime

import (
	crand "crypto/rand"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// goRandStateAddrs holds the addresses of the Go runtime's random number generators, which math/rand uses, in a guest's
// memory image. They are reseeded for each request. Otherwise, all requests would get the same random numbers.
type goRandStateAddrs []uint32

// Field offsets in internal/chacha8rand.State, which is unchanged since Go 1.22 and also backs rand.ChaCha8. It holds a
// block of 32 numbers, the seed, the index of the next number, the count of valid numbers, and a block counter that
// advances in steps of 4.
const (
	chachaSeedOffset      = 32 * 8
	chachaNextIndexOffset = chachaSeedOffset + abi.SeedBytes
	chachaCountOffset     = chachaNextIndexOffset + 4
	chachaBlockOffset     = chachaCountOffset + 4
	chachaStateSize       = chachaBlockOffset + 8
)

var littleEndian = binary.LittleEndian

// findGoRandStates locates the generators. seed is the address that received the runtime's first random bytes. One
// generator directly follows it, and the others are at lower addresses. The result is nil if the guest is not a Go
// program or uses a Go release with a different layout.
func findGoRandStates(memory []byte, seed uint32) (found goRandStateAddrs) {
	if !isGoSeed(memory, seed) {
		return nil
	}

	first := int(seed) + abi.SeedBytes
	for at := first % 8; at+chachaStateSize <= first; at += 8 {
		if isChaCha8State(memory[at:]) {
			found = append(found, uint32(at))
		}
	}

	// The others are the program's own variables, whose seeds may be constants.
	if i := slices.IndexFunc(found, func(at uint32) bool { return selectState(memory, at) != nil }); i >= 0 {
		found = found[i : i+1]
	}
	if len(found) > 0 {
		found = append(found, uint32(first))
	}
	return found
}

// isGoSeed reports whether a guest's first random bytes went to the Go runtime.
func isGoSeed(memory []byte, seed uint32) bool {
	state := int(seed) + abi.SeedBytes
	return seed != 0 && state+chachaStateSize <= len(memory) && isChaCha8State(memory[state:])
}

// selectState returns the words from which select statements choose their case, if they follow the generator at the given
// address, and otherwise nil. Go 1.26 has one word. Go 1.27 has a padded half of one, and then a whole word.
func selectState(memory []byte, generator uint32) []byte {
	b := memory[int(generator)+chachaStateSize:]
	switch {
	case len(b) < 16 || !looksRandom(b):
		return nil
	case looksRandom(b[4:]):
		return b[:8]
	case littleEndian.Uint32(b[4:]) == 0 && looksRandom(b[8:]) && looksRandom(b[12:]):
		return b[:16]
	}
	return nil
}

// looksRandom tests four bytes. Unlike a pointer, a counter or a flag, a random word passes with both halves.
func looksRandom(b []byte) bool { return littleEndian.Uint32(b) >= 1<<8 }

// isChaCha8State reports whether b starts with a generator state, by recomputing the block from its seed.
func isChaCha8State(b []byte) bool {
	next := littleEndian.Uint32(b[chachaNextIndexOffset:])
	count := littleEndian.Uint32(b[chachaCountOffset:])
	block := littleEndian.Uint32(b[chachaBlockOffset:])

	validBlock := block%4 == 0 && block <= 12
	validCount := count == 32 || (count == 28 && block == 12) // the last block keeps four numbers as the next seed
	if next > count || !validBlock || !validCount {
		return false
	}

	text := binary.BigEndian.AppendUint64([]byte("chacha8:"), uint64(block)*8)
	var rng rand.ChaCha8
	if rng.UnmarshalBinary(append(text, b[chachaSeedOffset:chachaNextIndexOffset]...)) != nil {
		return false
	}
	for i := range count {
		if rng.Uint64() != littleEndian.Uint64(b[8*i:]) {
			return false
		}
	}
	return true
}

// reseed gives the generators new seeds.
func (s goRandStateAddrs) reseed(memory []byte) {
	for _, at := range s {
		b := memory[at:][:chachaStateSize]
		seed := b[chachaSeedOffset:chachaNextIndexOffset]
		_, _ = crand.Read(seed) // never fails
		var rng rand.ChaCha8    // NewChaCha8 would allocate
		rng.Seed([abi.SeedBytes]byte(seed))
		for i := range 32 {
			littleEndian.PutUint64(b[8*i:], rng.Uint64())
		}
		littleEndian.PutUint32(b[chachaNextIndexOffset:], 0)
		littleEndian.PutUint32(b[chachaCountOffset:], 32)
		littleEndian.PutUint32(b[chachaBlockOffset:], 0)

		for half := range slices.Chunk(selectState(memory, at), 4) {
			if looksRandom(half) { // which leaves the padding
				littleEndian.PutUint32(half, rand.Uint32()|1<<8)
			}
		}
	}
}
