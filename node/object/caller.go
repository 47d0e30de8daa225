package object

import (
	"cmp"
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/clientregion"
	"github.com/perigee-edge/perigee/internal/cluster/objectaccess"
	"github.com/perigee-edge/perigee/internal/host/mailbox"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectdb"
)

// caller lets the guests of one revision call objects.
type caller struct {
	*messageBudget
	service  *Service
	manifest *perigee.Manifest
}

// For returns the objects that a revision may call, or nil if it declares no class.
func (s *Service) For(m *perigee.Manifest) mailbox.Objects {
	if len(m.Objects) == 0 {
		return nil
	}
	return caller{s.budgetOf(m.Name), s, m}
}

// Namespace implements mailbox.Objects.
func (c caller) Namespace(class string) (string, error) {
	t, err := objectaccess.FindClass(c.service.cfg.View(), c.manifest, class)
	return t.Namespace, err
}

// Find implements mailbox.Objects.
func (c caller) Find(ctx context.Context, class, id, name string) (mailbox.Opener, error) {
	s, v := c.service, c.service.cfg.View()
	t, err := objectaccess.Resolve(v, c.manifest, class, id)
	if err != nil {
		return nil, err
	}
	if err := group.Allows(v, t.Function, s.cfg.Self); err != nil {
		return nil, err
	}
	// An object has no origin, so its calls within the function do not hold the primary where it is.
	head := callHead{namespace: t.Namespace, id: objectdb.ID(t.ID), name: name, origin: group.OriginOf(ctx, c.manifest.Name)}
	if t.Function != c.manifest.Name {
		head.origin = cmp.Or(head.origin, s.cfg.Self.Region)
	}
	head.client = clientregion.ForCall(ctx, v.Desired, t.Function)
	l := s.linkTo(t.Function)
	return func(first mailbox.Frame, requestID string, from mailbox.Peer) mailbox.Peer {
		head.requestID = requestID
		return l.open(&head, first, from)
	}, nil
}

func (s *Service) linkTo(function string) *link {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.links[function] == nil {
		s.links[function] = &link{service: s, function: function, calls: map[uint64]*outgoingCall{}}
	}
	return s.links[function]
}
