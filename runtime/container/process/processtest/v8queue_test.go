package processtest

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// The queue cannot warn of a message that has moved to another, so status must not take its last exception for a retried one.
func TestLastAttemptBeforeADeadLetterQueueIsNotReportedAsRetried(t *testing.T) {
	needWorkerd(t)
	c := cluster{Cluster: clustertest.Start(t, devcluster.Config{Regions: []perigee.Region{"fra"}}), t: t, project: t.TempDir()}
	for name, content := range map[string]string{
		"wrangler.json": `{"name": "mail", "main": "index.ts", "compatibility_date": "2026-04-01", "queues": {
			"producers": [{"binding": "JOBS", "queue": "jobs"}],
			"consumers": [{"queue": "jobs", "max_retries": 1, "retry_delay": 1, "dead_letter_queue": "failed"}, {"queue": "failed"}]}}`,
		"index.ts": `export default {
			fetch: (request, env) => env.JOBS.send('job').then(() => new Response('ok')),
			queue(batch) { if (batch.queue === 'jobs') throw new Error('no mail server') },
		}`,
	} {
		if err := os.WriteFile(filepath.Join(c.project, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.deployWorker("mail", onV8)
	c.expect("mail", "ok")
	c.awaitLog("mail", "Uncaught (in a queue trigger):")
	c.awaitLog("mail", "Uncaught (in the last attempt of a queue trigger):")
}
