//perigee:provides perigeeServe
// The fetch handler of a Deno or Bun server expects a process. Unlike that of a Worker, it runs on when its client leaves, and
// may leave work behind without announcing it.
import { adapters } from '../platform/entry.ts';
import { hasReferencedTimer, lastTimerId } from '../web/timers.ts';
import { waitUntil } from './background.ts';
import { outliveClients } from './disconnect.ts';
import type { Handler } from './dispatch.ts';
import { instance, nodeSettings } from './engine.ts';
import { isBusy, reportLostTimers, whenIdle } from './idle.ts';

function finishLeftovers(earlierTimer: number): void {
  if (!instance.event || instance.resident || !(isBusy() || hasReferencedTimer(earlierTimer))) return;
  waitUntil(new Promise<void>((resolve) => whenIdle(resolve)).then(() => reportLostTimers(earlierTimer)));
}

adapters.process = (handler: Handler): Handler => {
  if (!nodeSettings) return handler;
  outliveClients();
  return (request, env, ctx) => {
    const earlierTimer = lastTimerId();
    const result = handler(request, env, ctx);
    if (result instanceof Promise) return result.finally(() => finishLeftovers(earlierTimer));
    finishLeftovers(earlierTimer);
    return result;
  };
};
