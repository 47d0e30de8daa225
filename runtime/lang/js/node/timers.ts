// node:timers.
import '../web/timeout.ts';
import { defineImmediates } from './internal/immediate.ts';
import promises from './timers/promises.ts';

const { setTimeout, clearTimeout, setInterval, clearInterval } = globalThis;
const immediates = defineImmediates();

const custom = Symbol.for('nodejs.util.promisify.custom');
Object.assign(setTimeout, { [custom]: promises.setTimeout });
Object.assign(immediates.setImmediate, { [custom]: promises.setImmediate });

export = { setTimeout, clearTimeout, setInterval, clearInterval, ...immediates, promises };
