package placement

// Placement uses rendezvous hashing: each function ranks all nodes by a hash of both names. When a node leaves, only
// its functions move, and every node computes the same order without coordination. The hash is part of the protocol.
// Different releases must agree on it, so a test pins its values.

const (
	fnvOffset = 14695981039346656037
	fnvPrime  = 1099511628211
)

// hashName hashes the name of a function or of a node (FNV-1a, 64 bits).
func hashName(name string) uint64 {
	h := uint64(fnvOffset)
	for i := range len(name) {
		h = (h ^ uint64(name[i])) * fnvPrime
	}
	return h
}

// rendezvousScore combines the hashes of a function and a node. Names tend to differ in their last bytes, which
// FNV-1a mixes poorly, so both hashes are multiplied and passed through the SplitMix64 finalizer.
func rendezvousScore(function, node uint64) uint64 {
	return splitMix64(function*splitMixMultiplier1 ^ node*splitMixMultiplier2)
}

// The constants of SplitMix64's finaliser.
const (
	splitMixMultiplier1 = 0xbf58476d1ce4e5b9
	splitMixMultiplier2 = 0x94d049bb133111eb
)

// splitMix64 is the finaliser of SplitMix64.
func splitMix64(h uint64) uint64 {
	h = (h ^ h>>30) * splitMixMultiplier1
	h = (h ^ h>>27) * splitMixMultiplier2
	return h ^ h>>31
}
