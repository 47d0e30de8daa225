// Package wear tests that ordinary use exhausts nothing. It counts operations instead of minutes.
//
// Three nodes with small limits run in the test process. Each operation, in its complete and its abandoned form, runs
// often enough to fill pools and caches, and then twice as often. After the second run, every gauge of work in progress
// must return to zero, and no resource may have grown with the number of operations. The operations of a guest also run
// inside one Durable Object, where the end of a request cleans nothing up.
//
// Finally, the test removes all functions, skips the retention periods, and compares the cluster with the new one. Compiled
// code is not compared, because the nodes share the cache of other tests.
//
// .ci/release runs a short form. `make test-wear` sets PERIGEE_WEAR to a factor for the counts. It also adds HTTP/1.1 and 3, guests
// outside of objects (JavaScript, V8 and Python) and nodes that come and go, and skips over a year instead of 40 days.
// The test needs Linux on amd64.
package wear
