package mailbox

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyARequestThatTheGuestHasNotTakenCanBeWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(Config{Budget: &countingBudget{}, Resident: true})
		taken, _ := m.Post(&http.Request{}, "/", "")
		waiting, _ := m.Post(&http.Request{}, "/", "")
		if m.take(); taken.Withdraw() {
			t.Error("a running request was withdrawn")
		}
		time.AfterFunc(time.Second, func() { waiting.Withdraw() })
		if _, err := waiting.Next(t.Context(), nil); !errors.Is(err, ErrWithdrawn) || !waiting.Withdraw() {
			t.Errorf("the waiting request got %v", err)
		}
		if e, ok := m.take(); ok {
			t.Errorf("the guest got %+v", e)
		}
	})
}
