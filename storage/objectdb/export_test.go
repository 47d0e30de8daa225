package objectdb

// Terms returns the number of groups for which the Service has a goroutine.
func (s *Service) Terms() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.terms)
}
