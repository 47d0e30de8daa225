package sandbox

// Linux limits the number of mappings in a process (vm.max_map_count), and Go's runtime crashes when it cannot map
// memory. The mappings of images are therefore budgeted like their bytes.

// mappings returns how many mappings an instance needs to share an image's pages, beyond those of its address space.
func (img *memoryImage) mappings() int64 { return 2 * int64(len(img.unstoredRuns)) }

// loadImage fills a new instance's memory with its image. If the process is short of mappings even without idle
// instances, the instance gets a private copy, which its memory reservation covers.
func (i *Instance) loadImage() error {
	e, need := i.module.engine, i.image.mappings()
	if e.freeMappings.Load() < need {
		e.evictIdlePools(func() bool { return e.freeMappings.Load() >= need+e.maxMappings/evictionBatchDivisor })
	}
	if e.freeMappings.Add(-need) < 0 && need > 0 {
		e.freeMappings.Add(need)
		i.hasCopyOfImage = true
		return i.memory.space.copyImage(i.image)
	}
	return i.memory.space.load(i.image)
}

// releaseMappings undoes the accounting of loadImage.
func (i *Instance) releaseMappings() {
	if !i.hasCopyOfImage {
		i.module.engine.freeMappings.Add(i.image.mappings())
	}
}
