package nats

// Damaged returns when this process last detected that the bucket may have lost entries, in Unix nanoseconds. It
// returns 0 if that never happened.
func (b *Bucket) Damaged() int64 { return b.health.lastDataLossNanos.Load() }
