package storechange

import (
	"context"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
)

// Lister is implemented by admin.Client.
type Lister interface {
	Functions(ctx context.Context) ([]admin.FunctionStatus, error)
}

// LostAccess names the other functions that lose the use of a store if next replaces live. For a removal, next is empty. It asks
// the cluster only if live shares a store.
func LostAccess(ctx context.Context, c Lister, live, next *perigee.Manifest) (warnings []string) {
	if !manifest.AnyStore(live, func(s manifest.Store) bool { return len(s.Allowed) > 0 }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	functions, err := c.Functions(ctx)
	if err != nil {
		return []string{fmt.Sprintf("cannot check which functions use the stores of %s: %v", live.Name, err)}
	}
	for _, fn := range functions {
		for _, s := range manifest.Stores(&fn.Live.Manifest) {
			if s.Owner != live.Name {
				continue
			}
			own, had := sharedBy(live, &fn.Live.Manifest, s)
			if _, keeps := sharedBy(next, &fn.Live.Manifest, s); had && !keeps {
				warnings = append(warnings, fmt.Sprintf("%s uses the %s of %s, and its requests to that store will fail", fn.Name, own, live.Name))
			}
		}
	}
	return warnings
}

// sharedBy returns the store that user would get for s if its owner had the given manifest.
func sharedBy(owner, user *perigee.Manifest, s manifest.Store) (manifest.Store, bool) {
	functions := map[string]*perigee.Function{s.Owner: {Live: &perigee.Revision{Manifest: *owner}}}
	_, own, refusal := manifest.FindOwner(&perigee.View{Desired: &perigee.Desired{Functions: functions}}, user, s)
	return own, refusal == nil
}
