package acme

// Later is the former name of RetryAfterError.
//
// Deprecated: Use [RetryAfterError].
type Later = RetryAfterError
