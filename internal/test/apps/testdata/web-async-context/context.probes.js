import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks';

const storage = new AsyncLocalStorage();
const get = () => storage.getStore();
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const thenable = { then: (resolve) => resolve(get()) };

/** Runs a task in two contexts at once, and checks that neither leaks to the caller. */
const twice = (task) => async (input) => [await Promise.all(['a', 'b'].map((store) => storage.run(store, task, input))), get()];

const topLevel = await twice(async () => (await sleep(1), get()))().catch(String);

export default {
  'top-level await': () => topLevel,
  await: twice(async () => [get(), await null, get(), await sleep(5), get()]),
  rejection: twice(async () => {
    try {
      await Promise.reject(new Error());
    } catch {
      return get();
    }
  }),
  callbacks: twice(() => Promise.all([setTimeout, setImmediate, queueMicrotask, process.nextTick].map((defer) => new Promise((resolve) => defer(() => resolve(get())))))),
  thenables: twice(async () => [await thenable, await (async () => thenable)(), await sleep(1).then(() => thenable), await Promise.all([thenable])]),
  fetch: twice(async ({ env }) => (await (await fetch(env.MOCK)).text(), get())),
  generators: twice(async () => {
    const seen = [];
    for await (const value of (async function* () { yield get(); await sleep(1); yield get(); })()) seen.push(value, get());
    return seen;
  }),
  'cleanup of generators': twice(async () => {
    const seen = [];
    /** @param {string} name @param {AsyncIterable<number> | number[]} values */
    async function* generate(name, values) {
      try {
        yield* values;
      } finally {
        await sleep(1);
        seen.push(name, get());
      }
    }
    for await (const value of generate('outer', generate('inner', [1, 2]))) if (seen.push(value)) break;
    const pending = generate('returned', [1, 2]);
    seen.push(await Promise.all([pending.next(), pending.return(7), pending.next()]));
    return seen;
  }),
  streams: twice(async () => (await new ReadableStream({ pull: (controller) => controller.enqueue(get()) }).getReader().read()).value),
  nesting: twice(async () => [await storage.run('inner', () => sleep(1).then(get)), storage.exit(get), new AsyncLocalStorage().run(1, get), get()]),
  enterWith: twice(async () => (await null, storage.enterWith(`${get()}2`), await sleep(1), get())),
  reflection: () => [(async () => {}).constructor.name, Object.getPrototypeOf(async function* () {}).prototype[Symbol.toStringTag]],
  snapshots() {
    const [snapshot, bound, resource] = storage.run('a', () => [AsyncLocalStorage.snapshot(), AsyncLocalStorage.bind(get), new AsyncResource('test')]);
    return storage.run('b', () => [snapshot(get), bound(), resource.runInAsyncScope(get), resource.bind(get)()]);
  },
};
