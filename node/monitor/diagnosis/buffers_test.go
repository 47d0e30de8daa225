package diagnosis

import "testing"

func TestExhaustedBuffersSuggestTheFunctionsLogs(t *testing.T) {
	var s Snapshot
	s.BufferRefusals = []string{"shop"}
	if got := s.exhaustedBufferWarnings(); len(got) != 1 || got[0].Command != "perigee logs shop" {
		t.Errorf("got %+v", got)
	}
}
