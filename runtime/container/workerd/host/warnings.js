// Explains why code has stopped after its request. Other requests may depend on that code through a global variable.

/** A program that leaves work behind usually does so in every request. */
const warningIntervalMs = 10 * 60_000;

export const canceledCall = 'the call was canceled, because its request has reached its time limit: raise limits.timeout, or use a queue';

/** @type {Map<string, number>} */
const warnedAt = new Map();

/** @param {string} message */
export function warnRarely(message) {
  if (Date.now() - (warnedAt.get(message) ?? 0) < warningIntervalMs) return;
  warnedAt.set(message, Date.now());
  console.warn(message);
}
