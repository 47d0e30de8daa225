// Package life takes a cluster of one to five real nodes in the lab through the events of its life, while users in
// three regions use one product. It finds the faults that lie between subsystems.
//
//	make test-life                             # a random seed, which it prints
//	make test-life SEED=1,2,3 PARALLEL=3       # three clusters at once
//	make test-life NODES=3 EVENTS=pin,reboot   # only these events
//	make test-life SOAK=1h                     # steady traffic on three nodes
//	make test-life SHORT=1                     # a short, fixed sequence
//	make test-life BINARY=$(internal/test/compat/build-release.sh 0.6)
//
// The product has static files, a bucket, a SQL database, blobs, a queue, a schedule, Durable Objects with WebSockets,
// a Workflow, a private function on V8, a container and a continuous backup. Users in Frankfurt, Washington and Sydney
// send five requests a second in all, over HTTPS. They find the gateways through Unbound and the cluster's GeoDNS, trust
// only the certificates of Pebble, and repeat only the requests that a browser would.
//
// The users of each region also write to a tenant's database of their own, and all to one with the jurisdiction "eu". That
// one is deleted before a node in the EU leaves for good, and created again afterwards. Its requests may fail during an event.
//
// # Events
//
// A seed chooses the first number of nodes and ten events. The cluster grows if an event needs more nodes. Each seed
// ends with move-rooms, which creates cells, retire-cells, which shrinks the cluster to one node, and restore-cells,
// which returns the product to the time before that. The ten are drawn from these:
//   - Planned, for nodes: grow, remove, shrink, reboot, upgrade.
//   - Planned, for functions: deploy, rollback, split, secret, preview, pin, residency, move-rooms, buggy-route.
//   - Brief interruptions: reboot-all, new-address.
//   - Faults of 3 seconds, on another node and then on the primary: short-outage, short-pause.
//   - Faults of 40 seconds: power-cut, full-disk, packet-loss, isolate, wrong-clock.
//   - Losses: lose-node, lose-majority, lose-region (of two nodes), restore, restore-cluster.
//
// To add an event, write a method of run and list it in events.
//
// # Targets
//
// After each event, the test runs the commands that `perigee status` advises, such as `state promote` and `node rm`,
// and compares all stores with the acknowledged writes. It ends with these results, which have the prefix life_ and are
// summed over all seeds. It fails if one misses its target, which is 0 unless the list gives another:
//   - planned_errors: Error responses, timeouts and broken connections in planned events. A WebSocket may close with
//     1001 or 1012.
//   - lossy_errors, stalled_links: Failed requests, and events whose median page takes over two seconds, in the first
//     half of packet-loss. Links then lose 1 % of their packets, and 5 % in bursts, under 50 pages of 60 kB a second
//     and bursts of 40 transactions.
//   - outage_errors: Failed pages, POSTs, streams and WebSockets around a fault of 3 seconds. If a primary changes, a
//     WebSocket may close for a restart, and a call may report that its outcome is unknown.
//   - half_finished_requests: Payments in planned events that were charged but not recorded.
//   - lost_writes, doubled_writes: A restore may lose the writes after its time, and a promotion those of the last two
//     seconds. Triggers and steps may run twice.
//   - files_outside_jurisdiction: Files with rows of the tenant in the EU, on the disks of the other nodes.
//   - replaced_revision_answers: Responses from a replaced revision or with a replaced secret, from two seconds after
//     the rollout.
//   - unreported_failures: Series of failures that last 30 seconds while the status is healthy.
//   - failed_advice: Advised commands that fail, or leave their problem for a minute.
//   - lasting_problems: Events after which a warning or a missing replica remains for three minutes, apart from reports
//     of recent errors and load, and a key that waits for the weekly limit of certificates.
//   - commands_for_cells: Promotions and moves for which the operator must name a cell.
//   - slow_recoveries, recovery_max_s (target: 3 minutes): Time after a fault, reboot or upgrade until a visit takes at
//     most 1.2 times as long as before. Each region is compared, or their sum after a loss. The samples alone take 16
//     seconds.
//   - diverted_requests: Requests for a healthy page that leave their region because another route throws.
//   - empty_groups: Further cells without objects, ten minutes after shrinking to one node.
//   - stopped_schedules, unfinished_runs: Runs in which the schedule stopped, and runs that ended early.
//   - memory_growth_percent, and the same for goroutines and descriptors (target: 5): The largest growth on any node in
//     the second half of a soak.
//
// docs/internals/fault-tests.md has the latest results.
//
// # Running the test
//
// A failed run keeps the logs of its nodes and requests, and prints their directory. The seed fixes the events but not
// the timing. A seed takes about 25 minutes and a third of a core on average, with much higher peaks. On a saturated
// machine, it misses targets for lack of CPU time.
//
// SHORT=1 must pass on a busy machine. It compares no latencies, allows 20 seconds where the list says two, and counts
// the errors of a planned event only if they occur in three attempts.
//
// The nodes have their disks in memory, and share compiled code and one sandbox service. upgrade starts the same binary
// again; the scripts in internal/test/compat cover upgrades between releases.
//
// The test changes the cluster only through the command line, and reads only the admin API, so it can judge other
// builds. A run's methods belong to its test's goroutine. The users and the status monitor have their own goroutines,
// which write to the journal and end with the test.
package life
