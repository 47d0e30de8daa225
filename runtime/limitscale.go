//go:build !race

package runtime

// raceLimitMultiplier scales the admission child's time and memory limits. It is larger in race builds.
const raceLimitMultiplier = 1

// compilerProcessEnv is the admission child's entire environment. More CPUs would not speed up compilation.
const compilerProcessEnv = "GOMAXPROCS=2"
