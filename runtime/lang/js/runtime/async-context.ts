// The values of all AsyncLocalStorage instances for the code that is running. Whatever schedules a callback captures
// the frame and restores it for the call. For promises, web/async-promises.ts does that.

export type Frame = ReadonlyMap<object, unknown> | undefined;

export const asyncContext: { frame: Frame } = { frame: undefined };

export function runInFrame<A extends unknown[], R>(frame: Frame, callback: (...args: A) => R, self: unknown, args: A): R {
  const previous = asyncContext.frame;
  asyncContext.frame = frame;
  try {
    return Reflect.apply(callback, self, args);
  } finally {
    asyncContext.frame = previous;
  }
}

/** Returns a function that calls the callback in the current frame. */
export function bindFrame<A extends unknown[], R>(callback: (...args: A) => R): (...args: A) => R {
  const { frame } = asyncContext;
  return function (this: unknown, ...args) {
    return runInFrame(frame, callback, this, args);
  };
}

/** The object of a Workflow follows each await and then, except the next one of this promise (workflows/scope.ts). */
export const following: { isOn: boolean; exempt: unknown } = { isOn: false, exempt: undefined };

/** Saves the cost of following a promise whose reaction can run in any frame. It gets the one in which the promise is settled. */
export function unfollowed<T>(promise: T): T {
  if (following.isOn) following.exempt = promise;
  return promise;
}
