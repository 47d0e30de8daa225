import variables from 'perigee:env';

Object.assign(globalThis, {
  process: {
    env: { NODE_ENV: 'production', ...variables },
    argv: [],
    versions: {},
    version: '',
    platform: 'wasi',
    browser: true,
    cwd: () => '/',
    nextTick: (f: (...args: unknown[]) => void, ...args: unknown[]) => queueMicrotask(() => f(...args)),
    hrtime: Object.assign(() => [Math.floor(Date.now() / 1000), (Date.now() % 1000) * 1e6], { bigint: () => BigInt(Date.now()) * 1000000n }),
    on() {},
    emitWarning: (warning: unknown) => console.warn(String(warning)),
  },
});
