// Package placement decides where functions run. A Planner chooses the nodes that keep a replica of a function (its
// "holders"), Route chooses the node that serves a request, Allowed evaluates a policy's hard rules, and Check finds
// contradictions in a policy before it is deployed. See docs/deploy/placement.md for the user documentation.
//
// The package is pure. Its inputs are values (a View, measurements of peers, the time, a random number) and its outputs
// are decisions with their reasons. It has no global state, goroutines, clock, I/O or logging. Its functions are
// therefore safe for concurrent use, give the same result on every node, and can also run what-if simulations.
//
// Three invariants apply throughout:
//
//   - Hard rules (residency, pin, forbid) are applied first. No failure, preference or client request
//     can bring back an excluded node. A node is also excluded if a rule cannot be evaluated, for
//     example because it names a region group that has not replicated yet.
//   - Every ranking is a total order, with the node ID as the final tiebreaker.
//   - A refusal names the rule, why each allowed node cannot serve, and the nearest excluded node.
//
// Stateful types are owned and advanced by the caller. The gateway owns each Ejection and Ledger, and the node owns the
// Scaler, which adds on-demand ("optional") replicas in response to traffic.
//
// A Profile holds the measured round trips of a function's routes. It adds the time to each route's data to the
// router's scores (routecost.go) and to the Scaler's latency model (flow.go).
//
// A decision has two steps. First, the rules filter the cluster's nodes (policy.go). Then the remaining nodes are
// ranked: for plans by location, spread and rendezvous hashing (draft.go), and for requests by priority class,
// round-trip time and load (rank.go). Explanations come from the same code; see verdict.go and shortfall.go for plans,
// and refusal.go for requests.
package placement
