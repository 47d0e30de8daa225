package queue

// Fate is the former name of Outcome.
//
// Deprecated: Use [Outcome].
type Fate = Outcome

// Later is the former name of DueQueue.
//
// Deprecated: Use [DueQueue].
type Later = DueQueue
