// Package life takes a real cluster in the lab through the events of its life, while users in three regions use one
// product. It finds the faults that lie between subsystems. `make test-life` runs it, and docs/internals/testing.md
// describes the events and the targets.
//
// The test changes the cluster only through the command line, and reads only the admin API, so it can judge other builds.
// To add an event, write a method of run and list it in events.
//
// A run's methods belong to its test's goroutine. The users and the status monitor have their own goroutines, which write
// to the journal and end with the test.
package life
