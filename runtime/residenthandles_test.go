package runtime

import (
	"log/slog"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

type ampleBudget struct{}

func (ampleBudget) Reserve(int64) bool { return true }
func (ampleBudget) Release(int64)      {}

func TestInstanceRestartsOnlyIfItsHandlesStayExhausted(t *testing.T) {
	for clients, tolerated := range map[int]time.Duration{1: leakedAfter, manyClients: stuckAfter} {
		synctest.Test(t, func(t *testing.T) {
			var lines strings.Builder
			log := abi.NewLog(slog.New(slog.NewTextHandler(&lines, nil)), abi.NewLogRate(), new(atomic.Int64))
			s := &resident{
				mailbox: mailbox.New(mailbox.Config{Budget: ampleBudget{}, Resident: true}),
				q:       &invocation{exchange: &abi.Exchange{Log: log}},
			}
			for range clients {
				if _, err := s.mailbox.Post(httptest.NewRequest("GET", "/", nil), "/", ""); err != nil {
					t.Fatal(err)
				}
			}

			onOpen := s.watchHandles("files", leakedAfter)
			stopsAfter := func(pause time.Duration, full bool) bool {
				time.Sleep(pause)
				onOpen(full)
				s.replaceIfExhausted()
				select {
				case <-s.mailbox.Stopping():
					return true
				default:
					return false
				}
			}
			if stopsAfter(0, true) || stopsAfter(0, false) || stopsAfter(time.Hour, true) || stopsAfter(tolerated-time.Second, true) {
				t.Fatalf("%d clients: separate bursts stopped the instance", clients)
			}
			if !stopsAfter(time.Second, true) || !strings.Contains(lines.String(), "limit of open files") {
				t.Errorf("%d clients: no restart with a reason; the log has %q", clients, &lines)
			}
		})
	}
}
