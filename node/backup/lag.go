package backup

import (
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
)

// An idle group uploads nothing, so its stream looks like one whose uploads fail. The stream of its primary tells them apart:
// either it says that the group is behind, or it has stopped too.

// Lag says that the stream of a group may lack changes.
type Lag struct {
	Since time.Time `json:"since"` // the changes before this time are saved
	Cause string    `json:"cause"`
}

// silenceLimit is how long a working node may take to upload a record or a heartbeat.
const silenceLimit = time.Minute

// Uploads describes the end of each node's stream.
type Uploads struct {
	ends    map[perigee.NodeID]time.Time
	behind  map[perigee.NodeID]map[string]Lag
	overdue time.Time // every working node has written since this time
}

// noteRecord takes the time of a record, and that of the newest segment of any node.
func (u *Uploads) noteRecord(written, newest time.Time) {
	if newest.Sub(written) > 2*silenceLimit && written.Add(-silenceLimit).After(u.overdue) {
		u.overdue = written.Add(-silenceLimit) // clocks differ
	}
}

// Lag reports whether the uploads of a group were failing.
func (u *Uploads) Lag(group string, primary *perigee.Primary) (Lag, bool) {
	if lag, ok := u.behind[primary.Node][group]; ok {
		return lag, true
	}
	end := u.ends[primary.Node]
	if end.Before(u.overdue) && primary.Since.Add(-2*silenceLimit).Before(u.overdue) {
		return Lag{Since: end, Cause: fmt.Sprintf("its primary, %s, was not uploading while other nodes were", primary.Node)}, true
	}
	return Lag{}, false
}
