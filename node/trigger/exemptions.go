package trigger

import (
	"fmt"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

// Nodes of 0.10 exempt the senders from before 0.4 from a queue's consent. This file lets the check before an upgrade name
// the senders whose messages would then be refused.

// ExemptionProblem is the kind of the problems in which a node of 0.10 names its exempt senders, and the remedy.
const ExemptionProblem = "queue_exemption"

// UnreportedExemptions describes the exempt senders that a node of 0.10 leaves out of those problems. A private function lists
// them under allowed_senders, but has no allowed_callers.
func UnreportedExemptions(functions []*perigee.Function) (sentences []string) {
	for _, fn := range functions {
		receiver := &fn.Live.Manifest
		if !receiver.Private || len(receiver.AllowedCallers) > 0 {
			continue
		}

		patterns := slices.Concat(slices.Collect(maps.Values(receiver.AllowedSenders))...)
		for _, other := range functions {
			sender := &other.Live.Manifest
			if other != fn && isExemptSender(sender, fn.Name) && manifest.UserOf(sender).IsListed(receiver, patterns) {
				sentences = append(sentences, fmt.Sprintf("%s can send to the queues of the private function %s only because it predates their consent: "+
					"add %[1]q to allowed_callers in the manifest of %[2]s", other.Name, fn.Name))
			}
		}
	}
	return sentences
}

func isExemptSender(sender *perigee.Manifest, receiver string) bool {
	listsReceiver := slices.ContainsFunc(sender.Outbound, func(s string) bool {
		rule, err := origin.ParseRule(s)
		return err == nil && rule.Scheme == origin.Function && rule.Host == receiver
	})
	return listsReceiver && (sender.QueueExemptions == nil || slices.Contains(sender.QueueExemptions.Receivers, receiver))
}
