package edgeproxy

// Lone is the former name of LastCandidate.
//
// Deprecated: Use [LastCandidate].
type Lone = LastCandidate

// Wish is the former name of SteeringOptions.
//
// Deprecated: Use [SteeringOptions].
type Wish = SteeringOptions
