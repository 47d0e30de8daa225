package pagefile

import (
	"context"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// BeforeProposal has a function run before each proposal, which its error replaces. It must be called before s is used.
func (s *Service) BeforeProposal(before func() error) {
	s.set = s.newSet(func(ctx context.Context, g *replica.Group, c *store.Command, needsSpace bool) (store.Result, error) {
		if err := before(); err != nil {
			return store.Result{}, err
		}
		return s.write(ctx, g, c, needsSpace)
	})
}
