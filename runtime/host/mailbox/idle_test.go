package mailbox

import (
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

type unlimitedBudget struct{}

func (unlimitedBudget) Reserve(int64) bool { return true }
func (unlimitedBudget) Release(int64)      {}

func TestMailboxIsOccupiedOnlyWhileItHasRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(Config{Budget: unlimitedBudget{}, Resident: true})
		expect := func(want time.Duration) {
			t.Helper()
			if got := m.TakeOccupied(); got != want {
				t.Errorf("occupied for %v, want %v", got, want)
			}
		}
		time.Sleep(time.Hour)
		expect(0)

		first, _ := m.Post(httptest.NewRequest("GET", "/", nil), "/", "")
		second, _ := m.Post(httptest.NewRequest("GET", "/", nil), "/", "")
		time.Sleep(time.Second)
		expect(time.Second)

		first.End(nil)
		time.Sleep(2 * time.Second)
		second.End(nil)
		time.Sleep(time.Hour)
		expect(2 * time.Second)
	})
}
