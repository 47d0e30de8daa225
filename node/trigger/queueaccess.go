package trigger

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// This file decides which functions may send to the queue of another function. It does no I/O.

// SendVerdict says whether a function may send to a queue, or why it may not.
type SendVerdict int

// The verdicts.
const (
	NoConsent SendVerdict = iota // the queue is outside the scope of the sender's key, and does not list the sender
	Private                      // allowed_callers does not list the sender
	Allowed
)

// InScope reports whether a key's scope covers a function, even if the key has been revoked since.
type InScope func(key perigee.KeyID, function string) bool

// DecideSend judges a message from a revision to a queue of another function, which the revision lists under outbound.
// A deploy cannot decide this: fn:NAME permits both calls and messages, so it does not show whether a function sends.
func DecideSend(sender *perigee.Revision, receiver *perigee.Manifest, queue string, inScope InScope) SendVerdict {
	user := manifest.UserOf(&sender.Manifest)
	hasQueue := slices.ContainsFunc(receiver.On, func(t perigee.Trigger) bool { return t.Queue == queue })
	switch {
	case !user.MayCall(receiver):
		return Private
	case !hasQueue: // another revision of the receiver may have it
		return Allowed
	case user.IsListed(receiver, receiver.AllowedSenders[queue]), inScope(sender.Author, receiver.Name):
		return Allowed
	}
	return NoConsent
}
