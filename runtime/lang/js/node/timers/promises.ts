import { abortError } from '../internal/errors.ts';

interface Options {
  signal?: AbortSignal;
}

function sleep<T>(delay?: number, value?: T, { signal }: Options = {}): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) throw abortError(signal);
    const timer = setTimeout(() => {
      signal?.removeEventListener('abort', abort);
      resolve(value);
    }, delay);
    function abort() {
      clearTimeout(timer);
      reject(abortError(signal!));
    }
    signal?.addEventListener('abort', abort);
  });
}

export = {
  setTimeout: sleep,
  setImmediate: <T>(value?: T, options?: Options) => sleep(0, value, options),
  async *setInterval<T>(delay = 1, value?: T, options?: Options) {
    for (let due = Date.now() + delay; ; due += delay) yield await sleep(due - Date.now(), value, options);
  },
  scheduler: { wait: (delay: number, options?: Options) => sleep(delay, undefined, options), yield: () => sleep(0) },
};
