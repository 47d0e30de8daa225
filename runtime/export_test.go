package runtime

// Exports for the tests of the compiler process's limits.
var (
	LimitSelf   = limitOwnResources
	WatchMemory = watchMemory
)

// Instrumented is above 1 under the race detector.
const Instrumented = raceLimitMultiplier
