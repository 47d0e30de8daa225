import { outcomes, sleep } from './helpers.js';

const startup = await sleep(5).then(() => 'a timer ran during startup', String);

export default {
  'top-level timer': () => startup,
  async 'timer order'() {
    const order = [];
    setTimeout(() => order.push('late'), 200);
    setTimeout((a, b) => queueMicrotask(() => order.push(a + b)), 1, 'micro', 'task');
    setTimeout(() => order.push('second'), 1);
    clearTimeout(setTimeout(() => order.push('cleared')));
    await sleep(250);
    return order;
  },
  intervals: () => new Promise((resolve) => {
    let count = 0;
    const interval = setInterval(() => ++count === 3 && (clearInterval(interval), setTimeout(() => resolve(count), 20)), 1);
  }),
  'Timeout objects': () => new Promise((resolve) => {
    const timer = setTimeout(() => resolve([timer.hasRef(), typeof +timer]), 1).unref().refresh();
  }),
  async signals() {
    const controller = new AbortController();
    const any = AbortSignal.any([controller.signal, new AbortController().signal]);
    const seen = [any.aborted, AbortSignal.any([]).aborted, controller.signal.onabort, controller.signal.reason];
    controller.signal.onabort = (event) => seen.push(event.type, event.target === controller.signal, any.aborted);
    controller.abort();
    controller.abort('again');
    return [seen, any.reason.name, any.reason.code, any.reason instanceof Error, AbortSignal.abort().reason.name, AbortSignal.abort(null).reason, any instanceof EventTarget, await outcomes(() => any.throwIfAborted())];
  },
  listeners() {
    const target = new EventTarget();
    const controller = new AbortController();
    const seen = [];
    const removed = () => seen.push('removed');
    const twice = function (event) { seen.push(event.detail, this === target); event.preventDefault(); };
    target.addEventListener('a', () => (seen.push('once'), target.removeEventListener('a', removed)), { once: true });
    target.addEventListener('a', removed);
    target.addEventListener('a', twice);
    target.addEventListener('a', twice);
    target.addEventListener('a', { handleEvent: () => seen.push('object') }, { signal: controller.signal });
    target.addEventListener('a', () => seen.push('no signal'), { signal: undefined });
    seen.push(target.dispatchEvent(new CustomEvent('a', { detail: 1, cancelable: true })));
    controller.abort();
    seen.push(target.dispatchEvent(new CustomEvent('a')));
    return seen;
  },
  MessageChannel: () => new Promise((resolve) => {
    const { port1, port2 } = new MessageChannel();
    port2.postMessage(new Map([[1, 2]]));
    port1.onmessage = (event) => (port1.close(), resolve([event instanceof MessageEvent, [...event.data]]));
  }),
  performance() {
    performance.mark('a', { startTime: 1 });
    const { duration } = performance.measure('b', { start: 'a', end: 3 });
    return [duration, performance.getEntriesByName('a').length, Math.abs(performance.timeOrigin + performance.now() - Date.now()) < 5000];
  },
};
