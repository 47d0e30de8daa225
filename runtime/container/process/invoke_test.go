package process

import (
	"context"
	"errors"
	"testing"

	"github.com/perigee-edge/perigee/runtime"
)

func TestHandlerTimeoutIsRecordedAfterClientHasLeft(t *testing.T) {
	timeout, broken := &runtime.GuestError{Kind: runtime.GuestDeadline}, &runtime.GuestError{Kind: runtime.GuestNoResponse}
	left, leave := context.WithCancel(t.Context())
	leave()
	for err, want := range map[error]error{nil: nil, timeout: timeout, broken: context.Canceled} {
		if got := rootCause(left, err); got != want {
			t.Errorf("%v is recorded as %v, want %v", err, got, want)
		}
	}
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if got, ok := errors.AsType[*runtime.GuestError](rootCause(expired, broken)); !ok || got.Kind != runtime.GuestDeadline {
		t.Errorf("an expired request is recorded as %v", got)
	}
}
