package runtime_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

const callScript = `
import { DurableObject } from 'cloudflare:workers';
const large = () => Array.from({ length: 300 }, (_, i) => 'x'.repeat(100_000) + i);
export class Room extends DurableObject {
  atOnce() { return large() }
  async inTurn() { return large() }
  async later() { await this.gate.promise; return large() }
  gate = Promise.withResolvers();
  open() { this.gate.resolve() }
}
export default { fetch: () => new Response() };`

func (r *testRoom) callMethod(method string) frameQueue {
	replies := make(frameQueue, 10)
	r.mailbox.Accept(mailbox.Frame{Kind: mailbox.FrameCall, Text: true, Data: []byte("." + method + "\n1[]")}, method, replies)
	return replies
}

func TestCallFailsIfItsResultExceedsTheMemory(t *testing.T) {
	for _, method := range []string{"atOnce", "inTurn", "later"} {
		t.Run(method, func(t *testing.T) {
			f := newResidentFixture(t, 0)
			f.loadSpec("rooms", javaScriptSpec(t, callScript, source.Options{Classes: []string{"Room"}, Platform: source.Platform{
				Modules: []string{"namespaces"},
				Data:    map[string]any{"config": map[string]any{"namespaces": map[string]string{"Room": "Room"}}},
			}}))
			r := f.startRoom("a", nil)
			replies := r.callMethod(method)
			r.callMethod("open")

			select {
			case reply := <-replies:
				if reply.Kind != mailbox.FrameLast || !strings.Contains(string(reply.Data), "limits.memory") {
					t.Errorf("the answer has the kind %d and begins with %.200q, want an exception that names the limit", reply.Kind, reply.Data)
				}
			case <-r.running.Done():
				t.Fatal(context.Cause(r.running))
			case <-time.After(time.Minute):
				t.Fatal("the call got no answer")
			}
		})
	}
}

func TestCallFailsIfItsResultCannotBeDecoded(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", javaScriptSpec(t, `import { exports, WorkerEntrypoint } from 'cloudflare:workers';
		export class Source extends WorkerEntrypoint {
			read() {
				JSON.parse = () => { throw new RangeError('out of memory') };
				return [1];
			}
		}
		export default { fetch: async () => new Response(await exports.Source.read().catch(String)) };`,
		source.Options{Platform: source.Platform{Modules: []string{"service"}}}))
	f.expect("a", "", "/", "RangeError: out of memory")
}
