package group

import (
	"context"

	"github.com/perigee-edge/perigee"
)

// A context can name the revision for which an operation is done. That is the sender of a Call, or the revision for which
// Replace and Reinstate reserve their data; see restore.go.

const (
	// AnyRevision reserves restored data for whichever revision is live.
	AnyRevision perigee.RevisionID = "any"
	// Exempt marks the calls that no restore refuses: the reads that check a deploy, and those that only maintain the transaction
	// of an admitted call.
	Exempt perigee.RevisionID = "exempt"

	// headerRevision carries the revision of a forwarded call.
	headerRevision = "Perigee-Caller-Revision"
)

type revisionKey struct{}

// WithRevision returns a context for the operations of a revision. id is an OriginalID, one of the constants, or "" for none.
func WithRevision(ctx context.Context, id perigee.RevisionID) context.Context {
	return context.WithValue(ctx, revisionKey{}, id)
}

func revisionOf(ctx context.Context) perigee.RevisionID {
	id, _ := ctx.Value(revisionKey{}).(perigee.RevisionID)
	return id
}
