package record

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// Pause begins or ends a perigee.Pause.
//
// It is stored in the deletion of a Secret that never existed, and has the same rules: the latest record for a target
// wins, a key needs the function in its scope, and the record ends with the function. Earlier releases forward and collect
// such a record. One of a new kind would stay on their disks as unreadable, and keep `status` degraded, long after the pause.
type Pause struct {
	Kind    string `json:"kind"`
	Target  string `json:"target,omitempty"`
	Resumed bool   `json:"resumed,omitempty"`
}

// Payload returns the record that applies p to a function.
func (p Pause) Payload(function string) *Secret {
	return &Secret{Function: function, Name: p.secretName(), Pause: &p}
}

func (p Pause) secretName() string {
	return "_PAUSE_" + digest.Sum([]byte(p.Kind+"\x00"+p.Target)).Short()
}

// IsPause reports whether s is the result of Pause.Payload. Earlier releases accept any Secret.Pause, so a node must store
// a malformed one too, and can only ignore it.
func (s *Secret) IsPause() bool {
	p := s.Pause
	isKnownKind := p != nil && (p.Kind == perigee.TriggerCron || p.Kind == perigee.TriggerQueue)
	return isKnownKind && s.Name == p.secretName() && len(s.Sealed) == 0
}
