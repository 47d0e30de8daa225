package devcluster_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// Far more requests than the monthly budget allows arrive at three distant nodes, mostly at one of them. The benchmark
// run uses a hundred times as many.
func TestSpendingAcrossNodesStaysWithinMonthlyBudget(t *testing.T) {
	need.LongOrRace(t)
	amount, times := 100, 10
	if os.Getenv("PERIGEE_FIGURES") != "" {
		amount, times = 300, 100
	}
	f := start(t, false, "fra", "wdc", "syd")
	m, archive := hello(t, perigee.Policy{Pin: []string{"fra", "wdc", "syd"}})
	m.Budget = perigee.Budget{Amount: perigee.Amount(fmt.Sprint(amount)), Price: perigee.Prices{Requests: "1"}}
	deploy(t, f, m, archive)
	before := used(t, f)
	var answered, others atomic.Int64
	var all sync.WaitGroup
	for id, share := range map[perigee.NodeID]int{"fra-1": 90, "wdc-1": 9, "syd-1": 1} {
		var left atomic.Int64
		left.Store(int64(max(20, amount*times*share/100)))
		client := f.Client(f.Member(id))
		for range 30 {
			all.Go(func() {
				for left.Add(-1) >= 0 {
					switch status, err := ask(t, client); {
					case err != nil:
						t.Error(err)
					case status == http.StatusOK:
						answered.Add(1)
					case status != http.StatusServiceUnavailable:
						others.Add(1)
					}
				}
			})
		}
	}
	all.Wait()
	spent := float64(answered.Load()+before) / float64(amount) * 100
	t.Logf("FIGURE budget_overshoot_pct %.2f", max(0, spent-100))
	t.Logf("FIGURE budget_unused_pct %.2f", max(0, 100-spent))
	if spent < 95 || spent > 105 || others.Load() > 0 {
		t.Errorf("%.1f %% of the budget were spent; %d answers were neither of the function nor of a budget", spent, others.Load())
	}
	if err := f.Member("syd-1").Stop(); err != nil { // the other nodes have copies of its usage
		t.Fatal(err)
	}
	now := time.Now()
	eventually(t, time.Minute, "what was counted outlives a node", func() error {
		report, err := f.Operator().Hours(t.Context(), "hello", now.Add(-2*time.Hour), now.Add(time.Hour), false)
		if err != nil {
			return err
		}
		sum := int64(0)
		for i := range report.Rows {
			sum += int64(report.Rows[i].Requests)
		}
		if want := answered.Load() + before; sum != want || len(report.Missing) != 1 {
			return fmt.Errorf("%d requests are known, want %d; missing: %v", sum, want, report.Missing)
		}
		return nil
	})
}

// used returns the number of requests counted before the clients start, because a deploy makes some.
func used(t *testing.T, f *devcluster.Cluster) int64 {
	t.Helper()
	u, err := f.Operator().Usage(t.Context(), "hello")
	if err != nil {
		t.Fatal(err)
	}
	return int64(u.Total.Requests)
}

func ask(t *testing.T, client *http.Client) (status int, err error) {
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://hello.localhost/", nil)
	if err != nil {
		return 0, err
	}
	resp, err := client.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, err
}
