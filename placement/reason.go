package placement

// Reason explains why a node serves a request (Candidate), or why it is or is not a replica (Verdict). The values
// appear in receipts and are a stable interface. docs/reference/routing-reasons.md describes each one.
type Reason string

// Reasons why Route chose a node, as shown in receipts.
const (
	ReasonLocalWarm     Reason = "local-warm"
	ReasonNearestWarm   Reason = "nearest-warm"
	ReasonLessLoaded    Reason = "less-loaded"
	ReasonPreferred     Reason = "preferred-region"
	ReasonClientPrefers Reason = "client-preferred"
	ReasonClientForces  Reason = "client-forced"
	ReasonOnlyAllowed   Reason = "only-allowed"
	ReasonOneInstance   Reason = "one-instance"
	ReasonColdNearest   Reason = "cold-nearest"
	ReasonColdFetch     Reason = "cold-fetch"
	ReasonColdSooner    Reason = "cold-sooner"
	ReasonThrough       Reason = "shortest-in-all"
	ReasonNearData      Reason = "near-data"
	ReasonNext          Reason = "next-candidate"
	ReasonLastResort    Reason = "last-resort"
	ReasonHealthier     Reason = "healthier"
	ReasonProbe         Reason = "probe"
	ReasonReplay        Reason = "replay"
	ReasonDatabase      Reason = "database"
)

// Reasons why a node is a replica.
const (
	ReasonPinned   Reason = "pinned"
	ReasonKeptWarm Reason = "kept-warm"
	ReasonWanted   Reason = "preferred-place"
	ReasonSpread   Reason = "spread"

	ReasonForCallers Reason = "for-callers"
	ReasonForCallees Reason = "for-callees"
	ReasonSurvives   Reason = "survives"
	ReasonNear       Reason = "near-target"
	ReasonForDemand  Reason = "for-demand"
)

// Reasons why a node is not a replica.
const (
	ReasonNotAllowed Reason = "not-allowed"
	ReasonDown       Reason = "down"
	ReasonDraining   Reason = "draining"
	ReasonDiskFull   Reason = "disk-full"
	ReasonRevoked    Reason = "revoked"
	ReasonOverMax    Reason = "over-max"
	ReasonNotNeeded  Reason = "not-needed"
)

// ReasonNoCopy means that an allowed node is not a candidate because it does not have the bundle.
const ReasonNoCopy Reason = "no-copy"

// Text returns a short description of the reason, or "" if it is unknown.
func (r Reason) Text() string {
	switch r {
	case ReasonLocalWarm:
		return "the node that received the request is warm and allowed to run it"
	case ReasonNearestWarm:
		return "the nearest allowed warm node that responds, or an equally near one"
	case ReasonLessLoaded:
		return "a nearer warm node is busier, so this node responds sooner"
	case ReasonPreferred:
		return "the node is in the first location of the prefer list that has capacity"
	case ReasonClientPrefers:
		return "the node is in the location that the client preferred"
	case ReasonClientForces:
		return "the node is in the location that the client forced"
	case ReasonOnlyAllowed:
		return "the only node in service that the hard rules allow"
	case ReasonOneInstance:
		return "the function has one instance, which serves all clients"
	case ReasonColdNearest:
		return "no node is warm, so the nearest node with the bundle on disk does a cold start"
	case ReasonColdFetch:
		return "no other allowed node has the bundle: this one fetches and starts it"
	case ReasonColdSooner:
		return "a cold start here is faster than the round trip to a warm node"
	case ReasonThrough:
		return "the node has the lowest total latency from the gateway through it to the target of placement.near"
	case ReasonNearData:
		return "the route makes several round trips to its data, and takes the least time in total on this node"
	case ReasonNext:
		return "higher-ranked nodes rejected the request or did not respond"
	case ReasonLastResort:
		return "all nodes that have the bundle failed recently, including this one"
	case ReasonHealthier:
		return "the function's requests fail on a node that would otherwise come first"
	case ReasonProbe:
		return "the request tests whether this node has recovered or is faster than expected"
	case ReasonReplay:
		return "the function asked for the request to run here"
	case ReasonDatabase:
		return "the request runs beside the database that route_by finds in it"
	case ReasonPinned:
		return "each pinned location needs a replica"
	case ReasonKeptWarm:
		return "placement.warm requires a replica here"
	case ReasonWanted:
		return "placement.prefer ranks this node highest"
	case ReasonSpread:
		return "chosen by hashing, to spread replicas across zones and regions"
	case ReasonForCallers:
		return "a callers rule requires a replica in this location"
	case ReasonForCallees:
		return "a called function accepts calls from this node, but not from every node"
	case ReasonSurvives:
		return "a replica must survive the loss of one zone or region"
	case ReasonNear:
		return "this node is closest to the target of placement.near"
	case ReasonForDemand:
		return "a replica here reduces latency for the function's clients"
	case ReasonNoCopy:
		return "the node has no copy of the bundle"
	case ReasonNotAllowed:
		return "a hard placement rule excludes the node"
	case ReasonDown:
		return "the node has left the cluster or is dead"
	case ReasonDraining:
		return "the node is draining and accepts no new requests"
	case ReasonDiskFull:
		return "the node does not have the bundle, and its disk is too full for it"
	case ReasonRevoked:
		return "the node's certificate is revoked"
	case ReasonOverMax:
		return "the function has as many replicas as placement.max allows"
	case ReasonNotNeeded:
		return "other nodes hold enough replicas"
	}
	return ""
}
