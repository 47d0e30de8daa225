// @ts-check
// Logs the unhandled rejections after each turn of the event loop: in a resident instance, and while a program asks for it. This
// is a part of the initializer script (program.go), so it also applies to bundles of earlier releases. The host's side is
// enginerejections.go.
//
// The engine collects rejected promises in a private Set, and reports them only when its request ends. A resident instance
// has one request for its whole life. The engine has no hook for this, so the script takes the Set from the engine's memory.
((/** @type {Record<string, Record<'rejectedRoot' | 'setClass' | 'bufferRoot' | 'bufferLength', number>>} */ table, /** @type {boolean} */ mayBeResident) => {
  /** @typedef {{ memory: { buffer: ArrayBuffer }, address: number, call(this: void, step: number, address: number, length: number): number, watchRejections?(): () => void }} Bindings */
  /** @type {typeof globalThis & { perigeeHost: Bindings }} */
  const content = Reflect.get(globalThis, 'contentGlobal');
  const { setTimeout, clearTimeout, perigeeHost } = content;
  const { memory, address, call } = perigeeHost;
  const { then } = content.Promise.prototype;
  const printError = content.console.error.bind(content.console);

  const sizeOffset = 48; // of the slot with the number of a Set's entries

  const view = new DataView(memory.buffer);
  /** @param {number} at */
  const load = (at) => view.getUint32(at, true);

  const known = Object.values(table).find((a) => memory.buffer.byteLength === load(a.bufferLength));
  if (!known) return;
  const { rejectedRoot, setClass, bufferRoot, bufferLength } = known;

  /**
   * Makes the getter of memory.buffer return the Set once. The result is undefined in any other engine.
   * @returns {Set<Promise<unknown>> | undefined}
   */
  function findRejected() {
    if (memory.buffer.byteLength !== load(bufferLength) || load(load(load(load(rejectedRoot)))) !== setClass) return undefined;
    view.setUint32(bufferRoot, load(rejectedRoot), true);
    /** @type {unknown} */
    const found = memory.buffer;
    view.setUint32(bufferLength, 0, true); // invalidates the cache
    return found instanceof content.Set ? found : findRejected(); // The heap may just have grown.
  }

  /**
   * Prepares a host operation. The result runs it, and reports whether it has returned true. Package hostcall describes the frames.
   * @param {string} op
   * @param {number[]} args
   */
  function prepare(op, ...args) {
    const [boolTag, numberTag, stringTag] = [1, 2, 3];
    view.setUint32(address, (op.length << 3) | stringTag, true);
    let at = address + 4;
    for (let i = 0; i < op.length; i++) view.setUint8(at++, op.charCodeAt(i));
    for (const arg of args) {
      view.setUint32(at, (8 << 3) | numberTag, true);
      view.setFloat64(at + 4, arg, true);
      at += 12;
    }
    const window = new Uint8Array(view.buffer, address, at - address);
    const frame = window.slice();
    return () => {
      window.set(frame);
      call(0, address, frame.length);
      return (window[0] & 7) === boolTag && window[4] !== 0;
    };
  }

  const rejected = findRejected();
  if (!rejected) return;

  const announceIfResident = prepare('instance.rejected', rejectedRoot, sizeOffset, 0);
  const announce = prepare('instance.rejected', rejectedRoot, sizeOffset, 1);
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;

  const watch = (isAnnounced = announce()) => {
    if (isAnnounced) timer = setTimeout(report, 0); // The host substitutes the event for this timer.
  };

  const stop = () => {
    if (timer !== undefined) clearTimeout(timer);
    timer = undefined;
  };

  perigeeHost.watchRejections = () => {
    stop();
    watch();
    return stop;
  };

  const report = () => {
    const promises = [...rejected];
    rejected.clear();
    watch();
    for (const promise of promises) {
      try {
        void then.call(promise, undefined, log);
      } catch (error) { // from the constructor of a subclass
        log(error);
      }
    }
  };

  /**
   * The bundle's queueMicrotask logs an exception with its stack and its causes.
   * @param {unknown} reason
   */
  function log(reason) {
    content.queueMicrotask(() => {
      printError('Uncaught (in promise):');
      throw reason;
    });
  }

  if (!mayBeResident) return; // A listener costs every request.
  content.addEventListener('fetch', (event) => {
    if (/** @type {FetchEvent} */ (event).request.method === 'OPTIONS') watch(announceIfResident());
  });
})(/* arguments */ {}, false);
