//go:build race

package runtime

// raceLimitMultiplier scales the admission child's time and memory limits for the race detector's overhead.
const raceLimitMultiplier = 10

// compilerProcessEnv disables the race detector's one-second delay when the admission child exits.
const compilerProcessEnv = "GORACE=atexit_sleep_ms=0"
