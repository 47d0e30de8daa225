package edgeproxy

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

func TestStoppingNodeHandsALongJobBack(t *testing.T) {
	const drainTimeout, jobTime = time.Minute, 10 * time.Minute
	for name, tt := range map[string]struct {
		nodes       []string
		stopsWorker bool
		timeout     time.Duration // 0 = the default
		age         time.Duration // of the job when the drain begins

		drainTime time.Duration
		status    int
		runs      int
	}{
		"its gateway, which runs it": {nodes: []string{entryID, workerID}, age: time.Minute, status: 503, runs: 1},
		"its gateway alone":          {nodes: []string{entryID + ":absent", workerID}, age: time.Minute, status: 503, runs: 1},
		"its worker":                 {nodes: []string{entryID + ":cold", workerID}, stopsWorker: true, age: time.Minute, status: 200, runs: 2},
		"a young job":                {nodes: []string{entryID}, age: 10 * time.Second, drainTime: 20 * time.Second, status: 503, runs: 1},
		"a written timeout":          {nodes: []string{entryID}, timeout: time.Hour, age: time.Minute, drainTime: drainTimeout, status: 503, runs: 1},
		"which it needs":             {nodes: []string{entryID}, timeout: time.Hour, age: jobTime - time.Second, drainTime: time.Second, status: 200, runs: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, mesh, local := patientWorld(tt.nodes...), newMesh(), newLocal(nil)
				if tt.timeout > 0 {
					w.change(func(m *perigee.Manifest) { m.Limits.Timeout = perigee.Duration(tt.timeout) })
				}
				local.handler = func(ctx context.Context, w http.ResponseWriter, _ *http.Request) (Result, error) {
					if a, ok := w.(Accepter); ok {
						a.Accept()
					}
					backoff.Sleep(ctx, jobTime)
					return Result{}, ctx.Err()
				}
				entry, worker := newProxy(t, w, entryID, local, mesh), newProxy(t, w, workerID, local, mesh)
				mesh.add(workerID, worker)

				var job sync.WaitGroup
				response := httptest.NewRecorder()
				job.Go(func() {
					r := request(http.MethodPost, "/", nil).WithContext(perigee.WithTrigger(t.Context(), perigee.TriggerCron))
					entry.ServeFunction(response, r, Target{Function: "hello"})
				})
				time.Sleep(tt.age)

				stopping := entry
				if tt.stopsWorker {
					stopping = worker
				}
				began := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), drainTimeout)
				defer cancel()
				err := stopping.Drain(ctx)
				equal(t, "the drain's time", time.Since(began), tt.drainTime)
				equal(t, "the drain timed out", err != nil, tt.drainTime == drainTimeout)

				job.Wait()
				mesh.wg.Wait()
				equal(t, "status", response.Code, tt.status)
				equal(t, "runs", int(local.runs.Load()), tt.runs)
			})
		})
	}
}
