//go:build race

package runtime

// instrumented scales the admission child's time and memory limits for the race detector's overhead.
const instrumented = 10

// childEnv disables the race detector's one-second delay when the admission child exits.
const childEnv = "GORACE=atexit_sleep_ms=0"
