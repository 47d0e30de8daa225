package hostcall

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"golang.org/x/crypto/blake2b"
)

// Package argon2 cannot be interrupted, and lacks Argon2d, version 1.0, secrets and associated data. RFC 9106 is
// therefore written out here. The tests compare it with that package and with the vectors of the RFC.

const (
	// maxArgon2KiBTimesPasses limits memory in KiB times passes. This much takes about three seconds.
	maxArgon2KiBTimesPasses = 2 << 20
	maxArgon2KiB            = 512 << 10
	argon2FuelPerKiBPass    = 1000

	argon2Version10, argon2Version13 = 0x10, 0x13
	argon2Slices                     = 4
)

// argon2Variants is indexed by the type number of the RFC.
var argon2Variants = []string{"argon2d", "argon2i", "argon2id"}

const argon2i, argon2id = 1, 2

// argon2Block is one KiB of the memory.
type argon2Block [128]uint64

// argon2State is the memory and the parameters of one derivation.
type argon2State struct {
	blocks                          []argon2Block // lane after lane
	variant, version, passes, lanes int
}

// kdfArgon2 implements kdf.argon2(variant, password, salt, passes, memory in KiB, lanes, length), with the optional
// further arguments version, secret and associated data.
func kdfArgon2(c *Call) (any, error) {
	s := argon2State{variant: slices.Index(argon2Variants, c.String(0)), version: argon2Version13}
	if s.variant < 0 {
		return nil, Errorf(CodeUnsupported, "the variant %.20q is not supported: use argon2id, argon2i or argon2d", c.String(0))
	}
	s.lanes = c.intArgInRange(5, 1, 255, "the Argon2 parallelism must be between %d and %d, got %d")
	memory := c.intArgInRange(4, 8*s.lanes, maxArgon2KiB, "the Argon2 memory cost must be between %d and %d KiB, got %d")
	s.passes = c.intArgInRange(3, 1, maxArgon2KiBTimesPasses/memory, "the Argon2 time cost must be between %d and %d, got %d")
	length := c.intArgInRange(6, 4, 1024, "the Argon2 hash length must be between %d and %d bytes, got %d")
	inputs := [4][]byte{c.kdfInputArg(1), c.kdfInputArg(2)}
	if c.Has(7) {
		s.version, inputs[2], inputs[3] = c.Int(7), c.kdfInputArg(8), c.kdfInputArg(9)
	}
	if s.version != argon2Version10 && s.version != argon2Version13 {
		return nil, Errorf(CodeRange, "the Argon2 version must be 0x10 or 0x13, got %#x", s.version)
	}
	if err := c.Reserve(memory << 10); err != nil {
		return nil, err
	}
	var header []byte
	for _, n := range []int{s.lanes, length, memory, s.passes, s.version, s.variant} {
		header = binary.LittleEndian.AppendUint32(header, uint32(n))
	}
	for _, input := range inputs {
		header = append(binary.LittleEndian.AppendUint32(header, uint32(len(input))), input...)
	}
	s.blocks = make([]argon2Block, memory-memory%(argon2Slices*s.lanes))
	s.fillFirstBlocks(c, blake2b.Sum512(header))
	for pass := range s.passes {
		for slice := range argon2Slices {
			for lane := range s.lanes {
				s.fillSegment(c, pass, slice, lane)
			}
		}
	}
	return s.tag(length), nil
}

func (s *argon2State) fillFirstBlocks(c *Call, seed [blake2b.Size]byte) {
	const fuelPerBlock = 10 * argon2FuelPerKiBPass
	for lane := range s.lanes {
		for i := range 2 {
			c.Charge(fuelPerBlock)
			input := binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(seed[:], uint32(i)), uint32(lane))
			bytes, block := argon2Hash(input, 1024), &s.blocks[lane*len(s.blocks)/s.lanes+i]
			for j := range block {
				block[j] = binary.LittleEndian.Uint64(bytes[8*j:])
			}
		}
	}
}

// fillSegment computes one slice of one lane (section 3.4).
func (s *argon2State) fillSegment(c *Call, pass, slice, lane int) {
	laneSize := len(s.blocks) / s.lanes
	size := laneSize / argon2Slices
	isFirst := pass == 0 && slice == 0
	isIndependent := s.variant == argon2i || (s.variant == argon2id && pass == 0 && slice < argon2Slices/2)
	var addresses, zero argon2Block
	counter := argon2Block{uint64(pass), uint64(lane), uint64(slice), uint64(len(s.blocks)), uint64(s.passes), uint64(s.variant)}
	for i := range size {
		if i%len(addresses) == 0 {
			c.Charge(argon2FuelPerKiBPass * min(len(addresses), size-i))
			counter[6]++
			if isIndependent {
				addresses.compress(&zero, &counter, false)
				addresses.compress(&zero, &addresses, false)
			}
		}
		if isFirst && i < 2 {
			continue
		}
		column := slice*size + i
		previous := &s.blocks[lane*laneSize+(column+laneSize-1)%laneSize]
		random := previous[0]
		if isIndependent {
			random = addresses[i%len(addresses)]
		}
		otherLane := int(uint32(random>>32) % uint32(s.lanes))
		if isFirst {
			otherLane = lane
		}
		// The reference is one of the finished blocks, preferably a recent one.
		start, finished := 0, slice*size
		if pass > 0 {
			start, finished = (slice+1)*size, laneSize-size
		}
		if otherLane == lane {
			finished += i - 1
		} else if i == 0 {
			finished--
		}
		x := uint64(uint32(random))
		age := int(uint64(finished) * (x * x >> 32) >> 32)
		reference := &s.blocks[otherLane*laneSize+(start+finished-1-age)%laneSize]
		s.blocks[lane*laneSize+column].compress(previous, reference, pass > 0 && s.version == argon2Version13)
	}
}

func (s *argon2State) tag(length int) []byte {
	last := make([]byte, 0, 1024)
	for i := range len(argon2Block{}) {
		var word uint64
		for lane := range s.lanes {
			word ^= s.blocks[(lane+1)*len(s.blocks)/s.lanes-1][i]
		}
		last = binary.LittleEndian.AppendUint64(last, word)
	}
	return argon2Hash(last, length)
}

// argon2Hash is the variable-length hash function of section 3.3.
func argon2Hash(input []byte, length int) (out []byte) {
	input = append(binary.LittleEndian.AppendUint32(nil, uint32(length)), input...)
	for length-len(out) > blake2b.Size {
		sum := blake2b.Sum512(input)
		out, input = append(out, sum[:blake2b.Size/2]...), sum[:]
	}
	h, _ := blake2b.New(length-len(out), nil) // the size is valid
	h.Write(input)
	return h.Sum(out)
}

// compress sets the block to G(x, y) of section 3.5, or adds that to it with XOR.
func (b *argon2Block) compress(x, y *argon2Block, add bool) {
	var q argon2Block
	for i := range q {
		q[i] = x[i] ^ y[i]
	}
	if add {
		for i := range q {
			b[i] ^= q[i]
		}
	} else {
		*b = q
	}
	for row := range 8 {
		argon2Permute((*[16]uint64)(q[16*row:]))
	}
	for column := 0; column < 16; column += 2 {
		var v [16]uint64
		for i := range 8 {
			v[2*i], v[2*i+1] = q[column+16*i], q[column+16*i+1]
		}
		argon2Permute(&v)
		for i := range 8 {
			b[column+16*i] ^= v[2*i]
			b[column+16*i+1] ^= v[2*i+1]
		}
	}
}

// argon2Permute is the permutation P of section 3.6.
func argon2Permute(v *[16]uint64) {
	v[0], v[4], v[8], v[12] = argon2Mix(v[0], v[4], v[8], v[12])
	v[1], v[5], v[9], v[13] = argon2Mix(v[1], v[5], v[9], v[13])
	v[2], v[6], v[10], v[14] = argon2Mix(v[2], v[6], v[10], v[14])
	v[3], v[7], v[11], v[15] = argon2Mix(v[3], v[7], v[11], v[15])
	v[0], v[5], v[10], v[15] = argon2Mix(v[0], v[5], v[10], v[15])
	v[1], v[6], v[11], v[12] = argon2Mix(v[1], v[6], v[11], v[12])
	v[2], v[7], v[8], v[13] = argon2Mix(v[2], v[7], v[8], v[13])
	v[3], v[4], v[9], v[14] = argon2Mix(v[3], v[4], v[9], v[14])
}

func argon2Mix(a, b, c, d uint64) (_, _, _, _ uint64) {
	add := func(x, y uint64) uint64 { return x + y + 2*uint64(uint32(x))*uint64(uint32(y)) }
	a = add(a, b)
	d = bits.RotateLeft64(d^a, -32)
	c = add(c, d)
	b = bits.RotateLeft64(b^c, -24)
	a = add(a, b)
	d = bits.RotateLeft64(d^a, -16)
	c = add(c, d)
	return a, bits.RotateLeft64(b^c, -63), c, d
}
