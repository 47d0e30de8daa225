// The function's script imports this in place of workerd's waitUntil (host.go).
import { current } from './lifetime.js';

/**
 * workerd's own has no effect in an actor. The script enforces the time limit (js/v8/run.ts).
 * @param {Promise<unknown>} promise
 */
export function waitUntil(promise) {
  const lifetime = current();
  const done = () => {
    lifetime.work--;
    lifetime.workEndedAt = Date.now();
  };
  lifetime.work++;
  promise.then(done, done);
}
