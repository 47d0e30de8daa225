import console from 'node:console';
import constants from 'node:constants';
import { tracingChannel } from 'node:diagnostics_channel';
import EventEmitter, { errorMonitor, on, once } from 'node:events';
import { createRequire, isBuiltin } from 'node:module';
import os from 'node:os';
import { performance } from 'node:perf_hooks';
import imported from 'node:process';
import * as timers from 'node:timers/promises';
import { isatty } from 'node:tty';
import { isMainThread, Worker } from 'node:worker_threads';
import { outcome, outcomes } from './outcome.js';

export default {
  identity: ({ env }) => [imported === process, process.release.name, process.browser, process.env.MOCK === env.MOCK, process instanceof EventEmitter],
  environment: () => [os.EOL, os.endianness(), isatty(1), isMainThread, constants.ENOENT, console === globalThis.console, performance.now() >= 0],
  async hrtime() {
    const start = process.hrtime();
    await timers.setTimeout(20);
    const [seconds, nanoseconds] = process.hrtime(start);
    return [seconds + nanoseconds / 1e9 > 0.015, seconds < 60];
  },
  async immediates() {
    const order = [];
    setImmediate((name) => order.push(name), 'immediate');
    clearImmediate(setImmediate(() => order.push('cleared')));
    process.nextTick((name) => order.push(name), 'tick');
    await timers.setImmediate();
    return order;
  },
  'aborted waits': () => outcomes(() => timers.setTimeout(60_000, 1, { signal: AbortSignal.timeout(1) }), () => once(new EventEmitter(), 'a', { signal: AbortSignal.abort() })),
  async 'events.on'() {
    const seen = [];
    const emitter = new EventEmitter().on(errorMonitor, () => seen.push('monitor'));
    const events = on(emitter, 'a');
    emitter.emit('a', 1, 2);
    emitter.emit('error', new RangeError());
    return [seen, await events.next(), await outcome(() => events.next()), await events.next(), emitter.listenerCount('a')];
  },
  async tracingChannel() {
    const seen = [];
    const channel = tracingChannel('probe');
    channel.subscribe(Object.fromEntries(['start', 'end', 'asyncStart', 'asyncEnd', 'error'].map((phase) => [phase, (trace) => seen.push([phase, { ...trace }])])));
    channel.traceSync(() => 1, {});
    await channel.tracePromise(async (a) => a, {}, null, 2);
    await channel.tracePromise(() => Promise.reject(3), {}).catch(() => {});
    channel.traceCallback((done) => done(null, 4), 0, {}, null, () => seen.push('callback'));
    return seen;
  },
  createRequire() {
    const load = createRequire(import.meta.url);
    return outcomes(() => load('events') === EventEmitter, () => load('no-such-package'), () => isBuiltin('node:fs'), () => process.getBuiltinModule('os') === os);
  },
};

export const unsupported = {
  exit: [() => process.exit(3), /process.exit\(3\)/],
  Worker: [() => new Worker('a.js'), /Worker is not supported/],
  child_process: [async () => (await import('node:child_process')).spawn('true'), /node:child_process is not supported/],
};
