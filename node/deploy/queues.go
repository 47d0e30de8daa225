package deploy

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/queueaccess"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// CheckQueueExemptions rejects a batch of records if one of its revisions would gain access to a queue without that
// queue's consent. Like CheckAccounts, it applies when records enter the cluster, and ignores malformed records.
func (d *Deployer) CheckQueueExemptions(records ...[]byte) error {
	v := d.gossip.View()
	for _, raw := range records {
		rec, rev, err := decodeRecord[*record.Revision](raw)
		if err != nil || (rev.Manifest.QueueExemptions == nil && predatesQueueConsent(v)) {
			continue
		}
		if err := queueaccess.CheckDeploy(&perigee.Revision{Manifest: rev.Manifest, Author: rec.Key}, v.Desired, d.gossip.InScope); err != nil {
			return &gossip.RefusedError{Rule: gossip.RuleScope, Text: err.Error()}
		}
	}
	return nil
}

// predatesQueueConsent reports whether a running node is known to be too old for allowed_senders. Queues cannot consent
// until it is upgraded, so new pairs still become exempt.
func predatesQueueConsent(v *perigee.View) bool {
	return slices.ContainsFunc(v.Observed.ByID(), queueaccess.IsTooOld)
}
