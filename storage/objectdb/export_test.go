package objectdb

import "context"

// Terms returns the number of groups for which the Service has a goroutine.
func (s *Service) Terms() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.terms)
}

// Inspect describes an object.
func (s *Service) Inspect(ctx context.Context, ref Ref) (Details, error) {
	return decode[Details](s.sendToOwner(ctx, ref, "inspect", command{}))
}
