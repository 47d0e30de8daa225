// The monotonic clock. The engine's own starts with the request and crashes if it is read earlier. This one runs during
// startup, stops at the snapshot, and continues in the request.
import { instance } from '../runtime/engine.ts';
import { define } from './define.ts';

const requestTime = performance.now.bind(performance);
const dateNow = Date.now;
let clockReads = 0;
const wallTime = (): number => (clockReads++, dateNow());
const began = wallTime();
let startupTime = 0;
let requestStart = 0;
let origin: number | undefined;

export function now(): number {
  return instance.event ? startupTime + requestStart + requestTime() : (startupTime = Math.max(startupTime, wallTime() - began));
}

/** Returns how often this module has read the time of day to measure a duration. */
export const ownClockReads = (): number => clockReads;

/** The engine's clock restarts with each request of a shared instance. age is the time since the first one. */
export function resumeClock(age: number): void {
  requestStart = age;
}

define(performance, { now });
Object.defineProperty(performance, 'timeOrigin', { get: () => (instance.event ? (origin ??= wallTime() - now()) : began), configurable: true });
