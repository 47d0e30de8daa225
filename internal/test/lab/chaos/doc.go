// Package chaos tests replicated state on real nodes. Clients call two functions while a seeded sequence of faults hits
// the cluster. Porcupine then checks that the clients saw a linearizable history. The package contains only tests; see
// docs/internals/testing.md.
//
// The seed fixes the faults and each client's random choices, but not the timing, so a run is not exactly repeatable.
package chaos
