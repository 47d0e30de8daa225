package blob

import (
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
)

// openForGuest returns the store behind the entry [blob.NAME] of a guest's manifest. The result is not nil even with an error.
func (s *Service) openForGuest(m *perigee.Manifest, name string) (*located, error) {
	l := s.open(m.Name, name, m)
	declared, ok := manifest.Blob.Named(m, name)
	if !ok {
		return l, l.errNoSuchStore()
	}
	if declared.Owner == "" {
		return l, nil
	}
	switch owner, own, refusal := group.ResolveStore(s.cfg.View(), m, declared, s.cfg.Self); {
	case refusal == nil:
		return s.open(owner.Name, own.Name, owner), nil
	case refusal.Forbidden:
		return l, &Error{http.StatusForbidden, codeAccessDenied, refusal.Message}
	default:
		return l, &Error{http.StatusBadRequest, codeNoSuchStore, refusal.Message}
	}
}

// checkOperatorAccess refuses a store that its function only binds, because the operator's key may not cover the owner.
func (s *Service) checkOperatorAccess(function, name string) error {
	if fn := s.cfg.View().Desired.Functions[function]; fn != nil && fn.Live.Manifest.Blobs[name].Function != "" {
		return &Error{http.StatusConflict, codeNoSuchStore, fmt.Sprintf("blob store %s belongs to %s: name that function instead", name, fn.Live.Manifest.Blobs[name].Function)}
	}
	return nil
}
