package devcluster_test

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/storage/kv"
)

// Functions cannot access the scheduler's records. The benchmark run uses 32 schedules for three minutes.
func TestNewPrimaryRunsMissedScheduleOnce(t *testing.T) {
	t.Parallel()
	f := startWith(t, devcluster.Config{NoLatency: true, Regions: []perigee.Region{"fra", "ams", "wdc"}})
	m, archive := hello(t, perigee.Policy{Pin: []string{"fra", "ams"}})
	m.On = []perigee.Trigger{{Cron: "* * * * *", Path: "/nightly"}}
	if os.Getenv("PERIGEE_FIGURES") != "" {
		for i := range 31 {
			m.On = append(m.On, perigee.Trigger{Cron: "* * * * *", Path: fmt.Sprint("/", i)})
		}
	}
	deploy(t, f, m, archive)
	list, err := f.Members()[2].Client().Schedules(t.Context(), "hello") // this node is not allowed to store the state
	if err != nil || len(list) != len(m.On) || list[0].Trouble != "" || time.Until(list[0].Next) > time.Minute {
		t.Fatalf("%+v, %v", list, err)
	}
	// Pretend that the primary was down for a while.
	slot := time.Now().UTC().Add(-10 * time.Minute).Truncate(time.Minute)
	note := fmt.Sprintf(`{"slot":%q,"ended":%[1]q,"status":200}`, slot.Format(time.RFC3339))
	r, err := http.NewRequest(http.MethodPut, "http://bucket/"+list[0].ID+"/"+slot.Format(time.RFC3339), strings.NewReader(note))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Operator().Bucket(t.Context(), "hello", kv.Schedules, r); err != nil {
		t.Fatal(err)
	}
	primary, other := f.Members()[0].ID(), f.Members()[1].ID()
	if s, err := f.Operator().State(t.Context(), "hello"); err != nil || s.Primaries["hello"].Node == other {
		primary, other = other, primary
	}
	if err := f.Operator().MoveState(t.Context(), "hello", other); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "what was missed ran", func() error {
		if list, err = f.Operator().Schedules(t.Context(), "hello"); err != nil {
			return err
		}
		runs := list[0].Runs
		if len(runs) < 2 || runs[0].Ended.IsZero() || runs[0].Status != http.StatusOK || (runs[0].Node != other && runs[0].Node != primary) {
			return fmt.Errorf("runs: %+v", runs)
		}
		return nil
	})
	if os.Getenv("PERIGEE_FIGURES") == "" {
		return
	}
	time.Sleep(3 * time.Minute)
	if list, err = f.Operator().Schedules(t.Context(), "hello"); err != nil {
		t.Fatal(err)
	}
	var late []time.Duration
	for _, s := range list {
		for _, run := range s.Runs[:min(2, len(s.Runs))] {
			late = append(late, run.Began.Sub(run.Slot))
		}
	}
	slices.Sort(late)
	t.Logf("FIGURE cron_late_ms_p99 %.1f", late[len(late)*99/100].Seconds()*1000)
}
