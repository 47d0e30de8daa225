//go:build linux

package chaos

import (
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/schedule"
)

// triggers is the part of both manifests that declares a queue and a schedule.
const triggers = `
[[on]]
queue = "jobs"

[[on]]
cron = "* * * * *"
`

// awaitSchedules waits until both functions have completed the last scheduled run that is overdue, or a later one. It adds no
// time unless a fault has held that run up.
func (r *run) awaitSchedules() {
	due := time.Now().Add(-schedule.Lease - 10*time.Second).Truncate(time.Minute)
	if due.Before(r.deployed) {
		return
	}
	for _, function := range []string{trio, pair} {
		r.until(patience, fmt.Sprintf("%s has run for %s", function, due.Format(time.TimeOnly)), func() error {
			list, err := r.Members()[0].Client.Schedules(r.Context(), function)
			if err != nil {
				return err
			}
			for _, run := range list[0].Runs {
				if !run.Slot.Before(due) && run.Status == http.StatusOK {
					return nil
				}
			}
			return fmt.Errorf("%+v", list[0])
		})
	}
	r.scheduleChecks++
}

// awaitEmptyQueue waits until a function has handled all messages. Each has then added its key to the ledger.
func (r *run) awaitEmptyQueue(function string) {
	r.until(patience, "the queue of "+function+" is empty", func() error {
		list, err := r.Members()[0].Client.Queues(r.Context(), function)
		if err == nil && (len(list) != 1 || list[0].Waiting+list[0].Dead > 0 || list[0].Trouble != "") {
			err = fmt.Errorf("%+v", list)
		}
		return err
	})
}
