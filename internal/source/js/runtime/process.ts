// The part of `process` that every program gets. js/node/process.ts adds the rest if the program refers to it.
import variables from 'perigee:env';

Object.assign(globalThis, {
  process: {
    env: { NODE_ENV: 'production', ...variables },
    cwd: () => '/',
    nextTick: (callback: (...args: unknown[]) => void, ...args: unknown[]) => queueMicrotask(() => callback(...args)),
    emitWarning: (warning: unknown) => console.warn(String(warning)),
  },
});
