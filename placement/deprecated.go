package placement

// Way is the former name of LatencyChange.
//
// Deprecated: Use [LatencyChange].
type Way = LatencyChange
