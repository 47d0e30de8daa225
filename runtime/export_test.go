package runtime

// What tests of the child's limits need.
var (
	LimitSelf   = limitOwnResources
	WatchMemory = watchMemory
)

// Instrumented is above 1 under the race detector.
const Instrumented = raceLimitMultiplier
