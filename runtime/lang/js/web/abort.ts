// Corrections to the engine's AbortSignal.
import { define } from './define.ts';
import { createTimer } from './timers.ts';

define(AbortSignal.prototype, {
  throwIfAborted(this: AbortSignal) {
    if (this.aborted) throw this.reason;
  },
});

define(AbortSignal, {
  abort(reason?: unknown) {
    const controller = new AbortController();
    controller.abort(reason);
    return controller.signal;
  },

  timeout(milliseconds: number) {
    if (!(milliseconds >= 0)) throw new TypeError('the timeout must be a non-negative number');
    const controller = new AbortController();
    const abort = (): void => controller.abort(new DOMException('The operation was aborted due to timeout', 'TimeoutError'));
    createTimer(abort, Math.min(milliseconds, 0x7fffffff), [], false).referenced = false;
    return controller.signal;
  },

  any(signals: Iterable<AbortSignal>) {
    const controller = new AbortController();
    for (const signal of signals) {
      if (!(signal instanceof AbortSignal)) throw new TypeError('AbortSignal.any expects a list of signals');
      if (signal.aborted) controller.abort(signal.reason);
      else signal.addEventListener('abort', () => controller.abort(signal.reason));
    }
    return controller.signal;
  },
});
