// Startup: everything that runs before the snapshot from which each request begins.
import { hasHost, host } from '../host.ts';
import { discardTimersSince, lastTimerId, settleTimers, suspendTimers } from '../web/timers.ts';
import { instance } from './engine.ts';
import { context, type Handler } from './dispatch.ts';
import { env } from './env.ts';
import { rehearse } from './rehearsal.ts';

/** Tells the host that a phase has ended, and returns whether the warm-up request may run (wasip2/enginestart.go). */
const endPhase = (name: string): boolean => !hasHost || host<boolean>('start.phase', name);

// The engine seeds its hash tables on first use. Those random values must not be attributed to the program.
new Set([{}, Symbol()]).clear();
endPhase('runtime');

/** Completes startup. The handler serves the paths in warm, so that the snapshot contains filled caches. */
export async function finishStartup(handler: Handler, warm: string[]): Promise<void> {
  if (instance.event) return; // the snapshot was taken while the program waited for a connection
  await settleTimers();
  if (warm.length > 0 && instance.deferred) console.warn('"warm" is skipped because the program opens a connection while it starts');
  if (endPhase('top-level') && warm.length > 0 && !instance.deferred) {
    instance.warming = true;
    const firstTimer = lastTimerId();
    for (const path of warm) {
      const url = new URL(path, 'http://localhost');
      const response = await handler(new Request(url, { headers: { host: url.host } }), env, context);
      await response.arrayBuffer();
      await settleTimers();
    }
    discardTimersSince(firstTimer); // they would fire again in every request
    endPhase('warm-up');
  }
  if (hasHost) await rehearse();
  suspendTimers();
}
