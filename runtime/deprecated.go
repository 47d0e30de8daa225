package runtime

// Lone is the former name of LastCandidate.
//
// Deprecated: Use [LastCandidate].
type Lone = LastCandidate

// Lingering is the former name of BackgroundAccounter.
//
// Deprecated: Use [BackgroundAccounter].
type Lingering = BackgroundAccounter
