// Startup: everything that runs before the snapshot from which each request begins.
import { hasHost, host, prepare } from '../host.ts';
import { define } from '../web/define.ts';
import { Headers } from '../web/headers.ts';
import { incomingRequest } from '../web/request.ts';
import { discardTimersSince, fireTimeoutsSince, hasReferencedTimer, lastTimerId, settleTimers, suspendTimers } from '../web/timers.ts';
import { instance } from './engine.ts';
import { newContext, type Handler } from './dispatch.ts';
import { env } from './env.ts';
import { rehearse } from './rehearsal.ts';

/** Tells the host that a phase has ended, and returns whether the warm-up request may run (wasihttp/enginestart.go). */
const endPhase = (name: string): boolean => !hasHost || host<boolean>('start.phase', name);

// The engine seeds its hash tables on first use. Those random values must not be attributed to the program.
new Set([{}, Symbol()]).clear();
endPhase('runtime');

// A warm-up that draws random values is discarded, because any of them could remain in the snapshot. Some frameworks draw
// one for every request, and use it only for that request. Others check the host of a request, or cache its response. The
// bundler makes them ask here first (builder/source/libraries.go).
define(globalThis, { perigeeIsWarmUp: (): boolean => instance.warming === true });

const announceModule = hasHost ? prepare('start.module', false) : undefined;

/** The bundler calls this before the top-level code of each file (builder/source/loading.go). "" follows the last. */
export function noteLoading(file: string): void {
  instance.loading = file;
  announceModule?.(file);
}

define(globalThis, { perigeeLoading: noteLoading });

/** Reports a problem of the startup to the person who deploys. Other hosts only log it. */
export function warn(message: string): void {
  try {
    host('start.warn', message);
  } catch {
    console.warn(message);
  }
}

/** The module preload.ts registers here if a library needs it. */
export const optional: { preload?: (warn?: (message: string) => void) => Promise<boolean> } = {};

/** Returns the paths with which the host measures the effect of "warm" on a private copy of the program. */
function measuredPaths(): string[] {
  try {
    return host<string[]>('start.warmPaths');
  } catch {
    return []; // Other hosts measure nothing.
  }
}

/** Lets the host discard a warm-up request that never finishes, and name the one that draws random values. */
function announceWarmUp(path: string): void {
  try {
    host('start.warmUp', path);
  } catch {
    // Other hosts do neither.
  }
}

async function warmUp(handler: Handler, path: string): Promise<void> {
  const url = new URL(path, 'http://localhost');
  const firstTimer = lastTimerId();
  announceWarmUp(path);
  delete instance.missed;
  try {
    const request = incomingRequest(url.href, 'GET', () => new Headers({ host: url.host }), null);
    const response = await handler(request as unknown as Request, env, newContext());
    await response.arrayBuffer();
    if (response.status >= 400) warn(`the warm-up request GET ${path} got status ${response.status}: check the path in "warm"`);
  } catch (error) {
    console.error(`the warm-up request GET ${path} failed: fix the error or remove the path from "warm"`);
    throw error;
  }
  await fireTimeoutsSince(firstTimer);
  await settleTimers();
  if (instance.missed) warn(`the warm-up request GET ${path} tried to use ${instance.missed}, which fails during startup: if the program caches the failure, every request sees it, so choose another path for "warm"`);
}

/** Completes startup. The handler serves the paths in warm, so that the snapshot contains filled caches. */
export async function finishStartup(handler: Handler, warm: string[]): Promise<void> {
  if (instance.event) return; // the snapshot was taken while the program waited for a connection
  await settleTimers();
  if (warm.length === 0) warm = measuredPaths();
  if (warm.length > 0 && instance.deferred) warn('"warm" is skipped because the program opens a connection while it starts');
  const mayWarmUp = endPhase('top-level') && warm.length > 0;
  instance.warming = !instance.deferred;
  if (instance.warming && optional.preload && !(await optional.preload(mayWarmUp ? undefined : warn))) return suspendTimers();
  if (instance.warming && mayWarmUp) {
    const firstTimer = lastTimerId();
    for (const path of warm) await warmUp(handler, path);
    discardTimersSince(firstTimer); // they would fire again in every request
    endPhase('warm-up');
  }
  instance.warming = false;
  if (hasHost) await rehearse();
  suspendTimers();
  reportTimers();
}

/** Libraries unreference the timers of their cleanups, and those of a deferred startup belong to its connection. */
function reportTimers(): void {
  try {
    if (!instance.deferred && hasReferencedTimer()) host('start.timer');
  } catch {
    // Other hosts do not ask.
  }
}
