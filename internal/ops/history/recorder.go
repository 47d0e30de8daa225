package node

import (
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/node/admin"
)

// expiryRecordingPeriod is how long after its expiry a preview is added to the history. Ended previews stay in the View,
// and the journal ignores repeats.
const expiryRecordingPeriod = 24 * time.Hour

// recordExpiredPreviews adds the expiry of previews to the history. It has no signed record, so each node derives the same
// ID from the name and the deadline.
func (n *Node) recordExpiredPreviews(v *perigee.View) {
	for name, at := range v.Desired.EndedPreviews {
		if time.Since(at) < expiryRecordingPeriod && n.gossip.PreviewExpired(name) {
			n.history.Add(admin.Change{
				ID: digest.Sum(fmt.Appendf(nil, "preview expiry\x00%s\x00%d", name, at.UnixNano())), Time: at,
				Action: admin.ActionRemove, Function: name, Detail: "the preview expired",
			})
		}
	}
}
