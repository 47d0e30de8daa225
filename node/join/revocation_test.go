package join

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
)

// No peer gives a reason. The warning lasts until a peer accepts the node again.
func TestNodeWarnsWhileAllPeersRejectItsCertificate(t *testing.T) {
	s := &RevocationCheck{rejectedByPeer: make(chan struct{}, 1)}
	s.NoteCall(peerlink.ErrIdentityRefused)
	s.lastCheckErr = errors.New("nobody answered")
	later := time.Now().Add(peerRejectionWarningDelay + time.Second)
	if w := s.Worries(later); len(w) != 1 || !strings.Contains(w[0], "nobody answered") || s.Worries(time.Now()) != nil {
		t.Errorf("after a while: %q", w)
	}
	s.NoteCall(errors.New("silence")) // an unrelated error is not a rejection
	if s.Worries(later) == nil {
		t.Error("a peer that does not answer ends the worry")
	}
	s.NoteCall(nil)
	if w := s.Worries(later); w != nil {
		t.Errorf("after a peer took a call: %q", w)
	}
	s.NoteCall(fmt.Errorf("call: %w", identity.ErrCertExpired))
	if w := s.Worries(later); len(w) != 1 || !strings.Contains(w[0], "this node's clock shows") {
		t.Errorf("when all certificates are over: %q", w)
	}
}
