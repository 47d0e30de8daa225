// Runs a file as a one-off command, and exits when Node.js would. The host's side is runtime/abi/wasihttp/enginecommand.go.
import './index.ts';
import { Readable } from 'node:stream';
import { host, waits, type HostValue } from '../host.ts';
import { define } from '../web/define.ts';
import { createTimer, hasReferencedTimer, suspendTimers } from '../web/timers.ts';
import { logException, uncaught } from './console.ts';
import { setHandler } from './dispatch.ts';
import { nodeSettings } from './engine.ts';
import { unreferencedSockets } from './idle.ts';
import './linger.ts';

const pollInterval = 10;
/** Node.js exits with this status if nothing is left that could settle a top-level await. */
const unsettledStatus = 13;

let exiting = false;

/** The file is loaded during the only request, because there is no network during startup. */
export function runCommand(load: () => Promise<unknown>): void {
  const [file, ...args] = nodeSettings?.command ?? [];
  host('start.command');
  setHandler(() => {
    Object.assign(process, { argv: ['node', `/${file}`, ...args], exit, stdin: Object.assign(Readable.from([], { objectMode: false }), { fd: 0 }) });
    for (const stream of [process.stdout, process.stderr]) {
      const write = writer(stream.fd);
      Object.assign(stream, { write, end: write });
    }
    uncaught.handle = fail;
    trackRejections();
    let loaded = false;
    exitWhenIdle(() => loaded); // first, because a file with top-level await begins to wait during the call of load
    load().catch(fail).then(() => (loaded = true));
    return new Promise<Response>(() => {});
  });
  suspendTimers();
}

function exit(code?: number | string | null): never {
  if (code !== undefined && code !== null) process.exitCode = code;
  if (!exiting) {
    exiting = true;
    process.emit('exit', Number(process.exitCode ?? 0));
  }
  return host<never>('command.exit', Number(process.exitCode ?? 0) & 0xff);
}

function fail(error: unknown): void {
  try {
    if (process.emit('uncaughtException', error as Error)) return;
  } catch (another) {
    error = another;
  }
  logException(error);
  exit(1);
}

function writer(fd: number) {
  return (chunk?: string | Uint8Array, ...rest: unknown[]): boolean => {
    const encoding = typeof rest[0] === 'string' ? (rest[0] as BufferEncoding) : undefined;
    if (chunk) host('command.write', fd, typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk);
    const callback = rest.at(-1);
    if (typeof callback === 'function') process.nextTick(callback);
    return true;
  };
}

function exitWhenIdle(loaded: () => boolean): void {
  const pending = (waits.pending = new Set<HostValue[]>());
  const busy = (): boolean => hasReferencedTimer() || [...pending].some(([op, handle]) => op !== 'socket.wait' || !unreferencedSockets.has(handle));
  let notified = false;
  const check = (): void => {
    const idle = !busy();
    if (idle && notified) return loaded() ? exit() : exitUnsettled();
    notified = idle;
    if (idle) process.emit('beforeExit', Number(process.exitCode ?? 0)); // a listener may start more work
    createTimer(check, pollInterval, [], false).referenced = false;
  };
  createTimer(check, 0, [], false).referenced = false;
}

function exitUnsettled(): never {
  console.error('the command waits for a promise that can never be settled');
  return exit(process.exitCode ?? unsettledStatus);
}

/**
 * The engine reports unhandled rejections only after a request, which an open connection would delay forever. The bundler
 * turns await into calls of then (builder/source/await.go), so every promise of the program passes through here.
 */
function trackRejections(): void {
  const { then } = Promise.prototype;
  const handled = new WeakSet<object>();
  let observing = false;
  const report = (promise: Promise<unknown>, reason: unknown): void => {
    if (!handled.has(promise) && !process.emit('unhandledRejection', reason, promise)) fail(reason);
  };
  const Tracked = new Proxy(Promise, {
    construct(target, args, newTarget) {
      const promise = Reflect.construct(target, args, newTarget) as Promise<unknown>;
      if (observing || newTarget !== Tracked) return promise;
      observing = true;
      then.call(promise, undefined, (reason) => void createTimer(() => report(promise, reason), 0, [], false));
      observing = false;
      return promise;
    },
  });
  define(Promise.prototype, {
    constructor: Tracked,
    then(this: Promise<unknown>, ...reactions: Parameters<typeof then>) {
      handled.add(this);
      return then.apply(this, reactions);
    },
  });
  globalThis.Promise = Tracked;
}
