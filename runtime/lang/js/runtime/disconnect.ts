// What happens when the client of an ordinary request leaves. The host stops a program at once, unless it has background work or
// has used request.signal. This module then gives it the time to react. The host's side is runtime/abi/wasihttp/engineclient.go.
import { host, whenReady } from '../host.ts';
import { config } from '../platform/config.ts';
import { Client } from '../web/client-signal.ts';
import { ignore, type Source } from '../web/source.ts';
import { extendEvent, hasBackgroundWork, waitUntil } from './background.ts';
import { logException } from './console.ts';
import { instance, nodeSettings } from './engine.ts';
import { Exchange } from './exchange.ts';
import { whenIdle } from './idle.ts';

const canWatch = config.requestSignal !== undefined && nodeSettings !== undefined;
if (canWatch) host('start.watches');

/** The client that waits for its response, and the body that is being sent to it. */
let client: Client | undefined;
let download: Source | undefined;
let stopWatching: (() => void) | undefined;

const openHandles = (): number[] => instance.handles?.open() ?? [];

/** Lets the program's handlers run on when their client leaves. Only top-level code may call it. */
export function outliveClients(): void {
  if (!nodeSettings) return;
  instance.outlives = true;
  host('start.outlives');
}

export function newClient(): Client | undefined {
  return (client = canWatch ? Client.create(watch) : undefined);
}

export function noteDownload(source: Source): void {
  download = source;
}

/** The signal does not abort once the response is complete. */
export function forgetClient(): void {
  stopWatching?.();
  client = download = stopWatching = undefined;
}

/** Reports whether the signal has aborted. A failed write can reveal the disconnect before its event arrives. */
export function checkClient(): boolean {
  if (stopWatching && host<boolean>('http.gone')) disconnect();
  return client?.reason !== undefined;
}

function watch(asking: Client): void {
  if (asking !== client || !instance.event) return;
  stopWatching = whenReady(disconnect, 'http.watch');
  checkClient();
}

/** The request goes on for as long as the program waits for something that it has begun since. */
function disconnect(): void {
  stopWatching!();
  stopWatching = undefined;

  const calls = Exchange.openCalls();
  const handles = openHandles();
  const hasNewHandle = (): boolean => openHandles().some((handle) => !handles.includes(handle));
  if (hasBackgroundWork() || instance.outlives) { // Any open call may be a part of it.
    client!.leave();
    return waitUntil(new Promise<void>((resolve) => whenIdle(resolve, hasNewHandle, undefined, calls)));
  }

  // Parts of the program never continue, so the host has to end the request, and must not reuse the instance.
  let work = 0;
  extendEvent(new Promise(ignore));
  instance.keepRunning = (promise) => {
    work++;
    void Promise.resolve(promise).catch(logException).then(() => work--);
  };

  // Frameworks use the signal for apps that ignore it, which must not pay for a model's further tokens.
  client!.leave();
  for (const call of calls) call.drop(client!.reason);
  for (const handle of handles) instance.handles!.close(handle);
  download?.cancel(client!.reason);
  whenIdle(() => host('http.stop'), () => work > 0 || hasNewHandle());
}
