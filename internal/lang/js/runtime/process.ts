// The part of `process` that the runtime itself needs. js/node/process.ts adds the rest.
import variables from 'perigee:env';

Object.assign(globalThis, {
  process: {
    env: { NODE_ENV: 'production', ...variables },
    cwd: () => '/',
    nextTick: (callback: (...args: unknown[]) => void, ...args: unknown[]) => queueMicrotask(() => Reflect.apply(callback, undefined, args)),
    emitWarning: (warning: unknown) => console.warn(String(warning)),
  },
});
