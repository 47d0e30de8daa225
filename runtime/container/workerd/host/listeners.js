// workerd calls the listeners of a WebSocket and of request.signal without an async context. They get that of their request.
import { current, lifetimes } from './lifetime.js';

const { addEventListener, removeEventListener } = EventTarget.prototype;

/** @type {WeakMap<EventTarget, WeakMap<EventListener, EventListener>>} */
const boundListeners = new WeakMap();

/**
 * @param {EventTarget} target
 * @param {EventListenerOrEventListenerObject | null} listener
 */
function bound(target, listener) {
  const losesContext = target instanceof WebSocket || target instanceof AbortSignal;
  if (!losesContext || typeof listener !== 'function') return listener;

  const listeners = boundListeners.get(target) ?? new WeakMap();
  boundListeners.set(target, listeners);
  const known = listeners.get(listener);
  if (known) return known;

  // The target may have outlived the request, and serve others.
  const lifetime = current();
  /** @type {EventListener} */
  const call = (event) => lifetimes.run(lifetime.hasEnded ? current() : lifetime, () => listener.call(target, event));
  listeners.set(listener, call);
  return call;
}

EventTarget.prototype.addEventListener = function (type, listener, options) {
  addEventListener.call(this, type, bound(this, listener), options);
};
EventTarget.prototype.removeEventListener = function (type, listener, options) {
  removeEventListener.call(this, type, bound(this, listener), options);
};
