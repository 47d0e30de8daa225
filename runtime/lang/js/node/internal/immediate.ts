// The globals setImmediate and clearImmediate.

/** Defines them with the current setTimeout, so that they return the same kind of handle. */
export function defineImmediates() {
  const { setTimeout, clearTimeout } = globalThis;
  function setImmediate(callback: (...args: unknown[]) => void, ...args: unknown[]) {
    return setTimeout(callback, 0, ...args);
  }
  const immediates = { setImmediate, clearImmediate: clearTimeout };
  Object.assign(globalThis, immediates);
  return immediates;
}

defineImmediates();
