// The host of a resident instance. Its responses never end, and its clock moves only in advance().
let time = 0;
let timers = [];
let lastHandle = 0;

export const now = (Date.now = () => time);
export const engineSetTimeout = (callback, delay) => timers.push({ callback, at: time + delay });

export async function advance(milliseconds) {
  for (const end = time + milliseconds; time < end; ) {
    time += 100;
    const due = timers.filter(({ at }) => at <= time);
    timers = timers.filter(({ at }) => at > time);
    for (const { callback } of due) callback();
    await new Promise(setImmediate);
  }
}

export const operations = {
  'mailbox.places': () => 16,
  'mailbox.sparePlaces': () => 64,
  'http.response': () => ({ length: -1 }),
};
export const host = (op) => (operations[op] ? operations[op]() : ++lastHandle);
export const prepare = (op) => () => host(op);

export function whenReady(callback, op) {
  if (op === 'http.answered') engineSetTimeout(callback, 1);
  return ignore;
}

export const listeners = new Map();
export const subscribe = (handle, subscriber) => listeners.set(handle, (kind, data) => subscriber.receive(kind, data));
export const postponed = {};
export const forget = (handle) => listeners.delete(handle);

export const instance = { resident: {} };
export const abnormalClose = 1006;
export const Kind = {};
export const Written = {};
export function ignore() {}
export { ignore as free, ignore as readText, ignore as toSource, ignore as HeaderList, whenReady as whenAnnounced };
export { ignore as Content, ignore as fromState, ignore as receivedLengths, ignore as withBody, ignore as withCaller };
export const nodeSettings = undefined;
