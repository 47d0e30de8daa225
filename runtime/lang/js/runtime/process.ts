// The part of `process` that the runtime itself needs. js/node/process.ts adds the rest.
import variables from 'perigee:env';
import { nextTick } from './ticks.ts';

Object.assign(globalThis, {
  process: {
    env: { NODE_ENV: 'production', ...variables },
    cwd: () => '/',
    nextTick,
    emitWarning: (warning: unknown) => console.warn(String(warning)),
  },
});
