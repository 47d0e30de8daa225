//go:build !race

package runtime

// raceLimitMultiplier scales the compiler process's time and memory limits. It is larger in race builds.
const raceLimitMultiplier = 1

// compilerProcessEnv is the compiler process's entire environment. More CPUs would not speed up compilation.
const compilerProcessEnv = "GOMAXPROCS=2"
