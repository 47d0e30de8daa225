// Package placement measures the speed, stability and quality of the production planner on generated clusters.
// It is for tests and benchmarks only, and starts no goroutines.
package placement
