package runtime

import "errors"

// generatorSeedsExport lists the seeds of a module's generators; see docs/reference/guest-abi.md.
const generatorSeedsExport = "perigee_generator_seeds"

// randomDrawsExport counts the numbers that a module has taken from its own generator; see docs/reference/guest-abi.md.
const randomDrawsExport = "perigee_random_draws"

const seedHashBytes = 8

// errSeedsUnknown means that a module has to be started again, to see which of its seeds recur.
var errSeedsUnknown = errors.New("the module has seeded a generator")

// countGeneratorDraws adds the draws that have needed no host call to those of the startup.
func (q *invocation) countGeneratorDraws() error {
	count := q.instance.Function(randomDrawsExport)
	if count == nil {
		return nil
	}
	results, err := count.Call(q.startupContext())
	if len(results) == 1 && uint32(results[0]) > 0 {
		q.exchange.Draws.Others++
	}
	return err
}

// markConstantSeeds tells a module which of its generators must keep their sequence. It reseeds the others in each request.
// A seed is a constant if two starts agree on it, however the program has computed it.
func (q *invocation) markConstantSeeds() error {
	list := q.instance.Function(generatorSeedsExport)
	if list == nil {
		return nil
	}
	results, err := list.Call(q.startupContext())
	if err != nil || len(results) != 1 {
		return err
	}

	address, count := uint32(results[0]>>32), uint32(uint16(results[0]))
	hashes, _ := q.instance.Memory().Read(address, count*seedHashBytes)
	if len(hashes) == 0 {
		return nil
	}

	if q.rev.earlierSeeds == nil {
		q.rev.earlierSeeds = map[uint64]bool{}
		for ; len(hashes) > 0; hashes = hashes[seedHashBytes:] {
			q.rev.earlierSeeds[littleEndian.Uint64(hashes)] = true
		}
		return errSeedsUnknown
	}

	for ; len(hashes) > 0; hashes = hashes[seedHashBytes:] {
		if q.rev.earlierSeeds[littleEndian.Uint64(hashes)] {
			clear(hashes[:seedHashBytes])
		}
	}
	return nil
}
