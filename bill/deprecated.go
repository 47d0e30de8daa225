package bill

// Least is the former name of Minimum.
//
// Deprecated: Use [Minimum].
type Least = Minimum
