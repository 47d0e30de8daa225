// node:timers, and the globals setImmediate and clearImmediate.
//perigee:provides setImmediate clearImmediate
import '../web/timeout.ts';
import promises from './timers/promises.ts';

const { setTimeout, clearTimeout, setInterval, clearInterval } = globalThis;

function setImmediate(callback: (...args: unknown[]) => void, ...args: unknown[]) {
  return setTimeout(callback, 0, ...args);
}

const immediates = { setImmediate, clearImmediate: clearTimeout };
Object.assign(globalThis, immediates);

const custom = Symbol.for('nodejs.util.promisify.custom');
Object.assign(setTimeout, { [custom]: promises.setTimeout });
Object.assign(setImmediate, { [custom]: promises.setImmediate });

export = { setTimeout, clearTimeout, setInterval, clearInterval, ...immediates, promises };
