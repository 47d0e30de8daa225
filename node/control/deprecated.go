package control

// Errands is the former name of PendingWrites.
//
// Deprecated: Use [PendingWrites].
type Errands = PendingWrites

// NewErrands is the former name of NewPendingWrites.
//
// Deprecated: Use [NewPendingWrites].
func NewErrands() *PendingWrites { return NewPendingWrites() }
