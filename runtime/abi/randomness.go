package abi

// Draws records a guest's nondeterministic reads during startup: random bytes, and the wall clock, which older
// generators use as a seed.
type Draws struct {
	Seed   uint32 // destination address of the first random read if it was SeedBytes long, otherwise 0
	Others int    // number of other random or clock reads
	Times  int    // the clock reads among Others
}

// SeedBytes is the number of random bytes that Go's runtime reads first to seed its generators.
const SeedBytes = 32

// Random records that n random bytes were written at ptr.
func (d *Draws) Random(ptr, n uint32) {
	if *d == (Draws{}) && n == SeedBytes && ptr != 0 {
		d.Seed = ptr
		return
	}
	d.Others++
}

// Time records a read of the wall clock.
func (d *Draws) Time() {
	d.Others++
	d.Times++
}
