// Package plainserver tests that ordinary programs cannot tell Perigee from one plain server. Perigee resets memory, starts
// from snapshots and ends requests itself, which timers, random values, queues and departing clients could all reveal.
//
// Each directory of testdata but signal and lasting has the same server in another language. It runs natively and on each runtime that supports
// the language, and every run gets the same checks. A server calls the test at the address in ORIGIN, and has these paths:
//
//	/token   responds with a value from a generator that is kept in a global variable
//	/job/N   passes N to a global queue, whose only worker waits and calls /work; responds with "done N"
//	/pay     calls /charge, waits, and calls /record
//	/local   responds with the address at which the request has arrived, if the language reports one
//
// It also calls /tick every three seconds.
package plainserver
