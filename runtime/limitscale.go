//go:build !race

package runtime

// raceLimitMultiplier scales the admission child's time and memory limits. It is larger in race builds.
const raceLimitMultiplier = 1

// childEnv is the admission child's entire environment. More CPUs would not speed up compilation.
const childEnv = "GOMAXPROCS=2"
