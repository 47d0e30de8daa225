//go:build race

package runtime

// raceLimitMultiplier scales the compiler process's time and memory limits for the race detector's overhead.
const raceLimitMultiplier = 10

// compilerProcessEnv disables the race detector's one-second delay when the compiler process exits.
const compilerProcessEnv = "GORACE=atexit_sleep_ms=0"
