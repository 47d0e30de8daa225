package defaults

import "time"

// NearbyVoter is the longest round trip to a voter with which a cell still gets new objects under ObjectsStartInDirectory. A
// first call waits for about three commits there, which then cost no more than one way across the Atlantic and back.
const NearbyVoter = 30 * time.Millisecond
