package sandbox

import "fmt"

// Linux limits the number of mappings in a process (vm.max_map_count), and Go's runtime crashes when it cannot map
// memory. The mappings of images are therefore budgeted like their bytes.

const (
	// flatImageFrom is the number of a module's instances from which further ones map a flat image: a copy without holes,
	// which takes as much memory as one running instance, but only one mapping instead of dozens.
	flatImageFrom = 64
	// addressSpaceMappings is what any instance needs: for its image, its growth and the inaccessible remainder. They are
	// budgeted only beyond flatImageFrom instances.
	addressSpaceMappings = 3
)

// mappings returns how many mappings an instance needs to share an image's pages, beyond those of its address space.
func (img *memoryImage) mappings() int64 { return 2 * int64(len(img.unstoredRuns)) }

// loadImage fills a new instance's memory with its image. If the process is short of mappings even without idle
// instances, the first instances of each module get a private copy, which their memory reservation covers.
func (i *Instance) loadImage() error {
	if i.module.instances.Add(1) > flatImageFrom && i.module.engine.dirtyPages != nil {
		if !i.reserveMappings(addressSpaceMappings) {
			return errMappings
		}
		if i.image.mappings() > 0 && i.acquireFlatImage() {
			return i.memory.space.load(i.flatImage)
		}
	}
	if !i.reserveMappings(i.image.mappings()) {
		i.hasCopyOfImage = true
		return i.memory.space.copyImage(i.image)
	}
	return i.memory.space.load(i.image)
}

var errMappings = fmt.Errorf("%w: the process has too many memory mappings; raise vm.max_map_count", ErrMemory)

func (i *Instance) reserveMappings(need int64) bool {
	e := i.module.engine
	if e.freeMappings.Load() < need {
		e.evictIdlePools(func() bool { return e.freeMappings.Load() >= need+e.maxMappings/evictionBatchDivisor })
	}
	if e.freeMappings.Add(-need) < 0 && need > 0 {
		e.freeMappings.Add(need)
		return false
	}
	i.mappings += need
	return true
}

// acquireFlatImage sets flatImage, and reports whether there was room for it.
func (i *Instance) acquireFlatImage() bool {
	a := i.module.memoryAccount
	i.flatImage, _ = i.module.flatImages.acquire(i.image, func() (*memoryImage, error) {
		c := claim{account: a, kind: hostClaim, bytes: i.image.mappedBytes}
		if !c.tryGrant() { // Evicting an instance here could deadlock on flatImages.
			return nil, ErrMemory
		}
		flat, err := i.image.flatten()
		if err != nil {
			a.release(c.bytes)
		}
		return flat, err
	})
	return i.flatImage != nil
}

// flatten returns a copy of the image's pages that serves only for addressSpace.load.
func (img *memoryImage) flatten() (*memoryImage, error) {
	flat := &memoryImage{mappedBytes: img.mappedBytes}
	if err := flat.open(flat.mappedBytes); err != nil {
		return nil, err
	}
	page := make([]byte, pageBytes)
	for at := int64(0); at < flat.mappedBytes; at += pageBytes {
		img.restore(page, at)
		if allZero(page) {
			continue
		}
		if err := flat.write(at, page); err != nil {
			flat.close()
			return nil, err
		}
	}
	return flat, nil
}

// releaseMappings undoes the accounting of loadImage.
func (i *Instance) releaseMappings() {
	m := i.module
	m.instances.Add(-1)
	m.engine.freeMappings.Add(i.mappings)
	if i.flatImage != nil && m.flatImages.release(i.image) {
		i.flatImage.close()
		m.memoryAccount.release(i.flatImage.mappedBytes)
	}
}
