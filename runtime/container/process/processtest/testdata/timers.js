// Global objects with timers, and event streams that forget theirs.
const bytes = new Uint8Array([10]);
const pollMs = 100;

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** @param {string} path */
const call = async (path) => (await fetch(`http://origin.test/${path}`)).text();

const counts = { streams: 0, polls: 0, fired: 0, ticks: 0 };
const poll = () => call('poll').then(() => void counts.polls++);

/** @type {(() => void)[]} */
const jobs = [];
let limiter;

/**
 * Runs one job in each interval, in the async context of its first user.
 * @param {() => Promise<unknown>} job
 */
function limited(job) {
  limiter ??= setInterval(() => jobs.shift()?.(), 50);
  return new Promise((resolve) => jobs.push(() => resolve(job())));
}

/** @param {ReadableStream} body */
function eventStream(body) {
  counts.streams++;
  void limited(() => call('first'));
  return new Response(body, { headers: { 'content-type': 'text/event-stream' } });
}

/** @param {(send: () => void) => unknown} begin */
const enqueuing = (begin) => eventStream(new ReadableStream({ start: (controller) => void begin(() => controller.enqueue(bytes)) }));

/** @param {(send: () => Promise<void>) => unknown} begin */
function writing(begin) {
  const { readable, writable } = new TransformStream();
  const writer = writable.getWriter();
  begin(() => writer.write(bytes));
  return eventStream(readable);
}

/** @param {() => Promise<unknown>} step */
async function repeat(step) {
  for (;;) await step().catch(() => {}).then(() => sleep(pollMs));
}

/** @type {Set<() => unknown>} */
const listeners = new Set();
let hub;

function broadcast() {
  counts.ticks++;
  for (const send of listeners) Promise.try(send).catch(() => listeners.delete(send));
}

/** @param {() => unknown} send */
function listen(send) {
  hub ??= setInterval(() => call('news').then(broadcast), pollMs);
  listeners.add(send);
}

/** @type {Record<string, (argument: string) => unknown>} */
const routes = {
  count: (name) => counts[name],
  limited: () => limited(() => call('job')),
  async quiet() {
    const before = counts.polls;
    await sleep(5 * pollMs);
    return counts.polls === before;
  },

  enqueue: () => enqueuing((send) => setInterval(() => poll().then(send).catch(() => {}), pollMs)),
  write: () => writing((send) => setInterval(() => poll().then(send).catch(() => {}), pollMs)),
  withoutNews: () => enqueuing(() => setInterval(poll, pollMs)),
  loop: () => enqueuing((send) => repeat(() => poll().then(send))),
  loopWithoutNews: () => enqueuing(() => repeat(poll)),
  jitter: () => enqueuing(function next(send) {
    void poll().then(send).catch(() => {}).then(() => setTimeout(next, pollMs * (1 + Math.random()), send));
  }),
  throughLimiter: () => enqueuing((send) => setInterval(() => limited(poll).then(send).catch(() => {}), pollMs)),
  hub: () => (counts.streams % 2 ? enqueuing : writing)(listen),
  carelessHub: () => enqueuing((send) => listen(() => Promise.try(send).catch(() => {}))),

  async overdue() {
    for (let i = 0; i < 3; i++) setTimeout(() => counts.fired++, 6000);
    await limited(() => call('first'));
    await sleep(5000);
  },
  hang: () => new Promise(() => {}),
  idleLoop: () => void repeat(async () => {}),
  later: (ms) => void sleep(Number(ms)).then(() => call('late')).then(() => counts.fired++),
  timeouts(count) {
    for (let i = 0; i < Number(count); i++) {
      setTimeout(() => counts.fired++, 3000);
      clearTimeout(setTimeout(() => counts.fired++, 3000));
    }
  },
  intervals(count) {
    for (let i = 0; i < Number(count); i++) setInterval(() => {}, 60_000);
  },
};

export default {
  async fetch(request) {
    const { pathname, search } = new URL(request.url);
    const result = await routes[pathname.slice(1)]?.(search.slice(1));
    return result instanceof Response ? result : new Response(String(result));
  },
};
