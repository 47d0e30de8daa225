// Package queueaccess decides which functions may send to the queue of another function. It does no I/O.
//
// Earlier releases let every function send to the queues of the functions in its outbound list. The pairs of sender and
// queue from that time stay exempt from consent. Old revisions are garbage-collected, so each deploy copies the
// function's side of the exemptions into the new revision (Carry), and the node that receives the deploy checks that it
// gained none (CheckDeploy). A revision without this field comes from an earlier release, and its manifest defines its
// exemptions.
package queueaccess

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/consent"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/origin"
)

// IsTooOld reports whether a node is running and known not to enforce consent.
func IsTooOld(p *perigee.Peer) bool {
	running := p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect
	return running && p.Version != "" && !feature.Supports(p, feature.QueueConsent)
}

// Verdict says why a function may send to a queue, or why it may not.
type Verdict int

// The verdicts.
const (
	NoConsent Verdict = iota // the queue is outside the scope of the sender's key, and does not list the sender
	Private                  // allowed_callers does not list the sender
	Exempt                   // the pair existed before queues needed consent
	Allowed
)

// InScope reports whether a key's scope covers a function, even if the key has been revoked since.
type InScope func(key perigee.KeyID, function string) bool

// Decide judges a message from a revision to a queue of another function, which the revision lists under outbound.
func Decide(sender *perigee.Revision, receiver *perigee.Manifest, queue string, inScope InScope) Verdict {
	user := consent.UserOf(&sender.Manifest)
	isListed := user.IsListed(receiver, receiver.AllowedSenders[queue])
	isEarlierSender := slices.Contains(exemptReceivers(&sender.Manifest), receiver.Name)
	isExempt := isEarlierSender && slices.Contains(ExemptQueues(receiver), queue)
	switch {
	case !user.MayCall(receiver):
		// private did not apply to messages at first, so the pairs from that time last until a list omits the sender.
		switch {
		case len(receiver.AllowedCallers) > 0:
		case isExempt:
			return Exempt
		case isEarlierSender && isListed:
			return Allowed
		}
		return Private
	case !slices.Contains(queues(receiver), queue): // another revision of the receiver may have it
		return Allowed
	case isListed, inScope(sender.Author, receiver.Name):
		return Allowed
	case isExempt:
		return Exempt
	}
	return NoConsent
}

// Callees returns the other functions that a manifest lists under outbound.
func Callees(m *perigee.Manifest) (names []string) {
	for _, s := range m.Outbound {
		rule, err := origin.ParseRule(s)
		isOtherFunction := err == nil && rule.Scheme == origin.Function && rule.Host != m.Name
		if isOtherFunction && !slices.Contains(names, rule.Host) {
			names = append(names, rule.Host)
		}
	}
	return names
}

func queues(m *perigee.Manifest) (names []string) {
	for _, t := range m.On {
		if t.Queue != "" {
			names = append(names, t.Queue)
		}
	}
	return names
}

// exemptReceivers returns the functions to which m could send before queues needed consent.
func exemptReceivers(m *perigee.Manifest) []string {
	if m.QueueExemptions != nil {
		return m.QueueExemptions.Receivers
	}
	return Callees(m)
}

// ExemptQueues returns the queues of m that existed before queues needed consent, and do not list their senders yet.
func ExemptQueues(m *perigee.Manifest) []string {
	names := queues(m)
	if m.QueueExemptions != nil {
		names = m.QueueExemptions.Queues
	}
	return withoutListed(names, m)
}

func withoutListed(queues []string, m *perigee.Manifest) []string {
	return slices.DeleteFunc(slices.Clone(queues), func(queue string) bool {
		_, listed := m.AllowedSenders[queue]
		return listed
	})
}

// Carry returns the exemptions of a revision with manifest m that replaces live, which is nil for a new function. They
// outlast a revision that does not use them, because that revision may fail its rollout. The result is nil if the
// revision has no exemptions with or without it.
func Carry(live, m *perigee.Manifest) *perigee.QueueExemptions {
	var e perigee.QueueExemptions
	if live != nil {
		e.Receivers, e.Queues = exemptReceivers(live), withoutListed(ExemptQueues(live), m)
		if ClosesQueues(live, m) {
			e.Queues = nil
		}
	}
	if len(e.Receivers)+len(e.Queues)+len(Callees(m))+len(queues(m)) == 0 {
		return nil
	}
	return &e
}

// ClosesQueues reports whether m ends the exemptions of live's queues with allowed_callers = []. A record does not tell
// that from a missing key.
func ClosesQueues(live, m *perigee.Manifest) bool {
	allowsNoCallers := m.AllowedCallers != nil && len(m.AllowedCallers) == 0
	return m.Private && allowsNoCallers && len(ExemptQueues(live)) > 0
}

// CheckDeploy returns an error if a new revision would gain an exemption that its function does not have. It ignores
// the exemptions of the revision's own queues, whose senders its author may choose anyway.
func CheckDeploy(rev *perigee.Revision, d *perigee.Desired, inScope InScope) error {
	m := &rev.Manifest
	var had []string
	if fn := d.Functions[m.Name]; fn != nil {
		had = exemptReceivers(&fn.Live.Manifest)
	}
	for _, name := range exemptReceivers(m) {
		if slices.Contains(had, name) || inScope(rev.Author, name) {
			continue
		}
		if m.QueueExemptions != nil {
			return fmt.Errorf("key %s may not exempt %s from the consent of the queues of %s: list %[2]q under allowed_senders in the manifest of %[3]s", rev.Author, m.Name, name)
		}
		if fn := d.Functions[name]; fn != nil && len(ExemptQueues(&fn.Live.Manifest)) > 0 {
			return fmt.Errorf("key %s may not add fn:%s to outbound with an earlier release's perigee command, because %s could then send to that function's queues without consent: upgrade the command", rev.Author, name, m.Name)
		}
	}
	return nil
}

// ExemptSenders lists the functions that may send to a function's queues only because of an exemption.
type ExemptSenders struct {
	Function string
	ByQueue  map[string][]string // sorted names of the senders
}

// String formats the pairs, as in "shop, blog to refunds; shop to mail".
func (e ExemptSenders) String() string {
	var parts []string
	for _, queue := range slices.Sorted(maps.Keys(e.ByQueue)) {
		parts = append(parts, strings.Join(e.ByQueue[queue], ", ")+" to "+queue)
	}
	return strings.Join(parts, "; ")
}

// ListExempt returns the exempt pairs among the live revisions, sorted by the receiving function.
func ListExempt(d *perigee.Desired, inScope InScope) (out []ExemptSenders) {
	byFunction := map[string]map[string][]string{}
	for _, sender := range d.ByName() {
		for _, name := range Callees(&sender.Live.Manifest) {
			receiver := d.Functions[name]
			if receiver == nil {
				continue
			}
			for _, queue := range queues(&receiver.Live.Manifest) {
				if Decide(sender.Live, &receiver.Live.Manifest, queue, inScope) != Exempt {
					continue
				}
				if byFunction[name] == nil {
					byFunction[name] = map[string][]string{}
				}
				byFunction[name][queue] = append(byFunction[name][queue], sender.Name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byFunction)) {
		out = append(out, ExemptSenders{name, byFunction[name]})
	}
	return out
}
