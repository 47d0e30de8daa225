// Observes TCP sockets through the prototype that cloudflare:sockets, node:net and node:tls all use.
import { node } from './bindings.js';
import { Connection } from './connections.js';
import { refusedCall, refusesConnection } from './late.js';
import { current, ignore } from './lifetime.js';
import { screenLateWrite } from './queries.js';

/** @typedef {TCPSocket & { readable: ReadableStream, writable: WritableStream }} Socket */

/** @type {WeakMap<Socket, { connection: Connection, closed: Promise<void>, isUpgraded: boolean }>} */
const tracked = new WeakMap();

/** The original members of the prototype. @type {PropertyDescriptorMap} */
let native;

/** @type {<K extends keyof Socket>(socket: Socket, name: K) => Socket[K]} */
const nativeValue = (socket, name) => native[name].get?.call(socket);

// At earlier compatibility dates, workerd also reports the pending read of a muted socket.
addEventListener('unhandledrejection', (event) => event.reason?.message === 'This socket has been closed.' && event.stopImmediatePropagation());

/** Must be called once, in a request: workerd does not export the class, so this needs a socket, which the node refuses. */
export function trackTCP() {
  const sample = node.connect('work.node.internal:1');
  sample.opened.catch(ignore);
  sample.closed.catch(ignore);
  const prototype = Object.getPrototypeOf(sample);
  native = Object.getOwnPropertyDescriptors(prototype);

  for (const name of /** @type {const} */ (['opened', 'closed', 'readable', 'writable'])) {
    Object.defineProperty(prototype, name, {
      get() {
        const { closed, connection } = track(this);
        if (name === 'opened' && connection.isRefused) return closed;
        return name === 'closed' ? closed : nativeValue(this, name);
      },
    });
  }

  /** @param {unknown[]} args */
  prototype.startTls = function (...args) {
    const plain = track(this);
    const secure = Reflect.apply(native.startTls.value, this, args);
    plain.isUpgraded = true;
    track(secure, plain.connection);
    return secure;
  };
}

/**
 * @param {Socket} socket
 * @param {Connection} [upgraded] the connection on which the socket has started TLS
 */
function track(socket, upgraded) {
  const known = tracked.get(socket);
  if (known) return known;

  const isRefused = !upgraded && refusesConnection();
  const connection = upgraded ?? new Connection(ignore);
  connection.close = () => void socket.close().catch(ignore);
  nativeValue(socket, 'opened').then(({ remoteAddress }) => (connection.address = remoteAddress ?? connection.address), ignore);
  observeReads(nativeValue(socket, 'readable'), connection);
  observeWrites(nativeValue(socket, 'writable'), connection);

  /** @type {Promise<void>} */
  const closed = nativeValue(socket, 'closed').finally(() => {
    if (!state.isUpgraded) connection.noteClose();
    if (isRefused) throw new Error(refusedCall);
    return connection.isMuted && connection.reuse.promise;
  });
  closed.catch(ignore);

  const state = { connection, closed, isUpgraded: false };
  tracked.set(socket, state);
  if (isRefused) {
    connection.isRefused = true;
    connection.close();
  }
  return state;
}

/**
 * Passes each result of an object's method through a function.
 * @param {object} object
 * @param {string} method
 * @param {(result: any) => unknown} observe
 */
function afterEach(object, method, observe) {
  const original = Reflect.get(object, method);
  Reflect.set(object, method, (/** @type {unknown[]} */ ...args) => observe(Reflect.apply(original, object, args)));
  return object;
}

/**
 * @param {ReadableStream} readable
 * @param {Connection} connection
 */
function observeReads(readable, connection) {
  /** @param {Promise<{ value?: unknown }>} read */
  async function observe(read) {
    let result;
    try {
      result = await read;
      return result;
    } finally {
      if (connection.isMuted) await connection.reuse.promise;
      else connection.noteRead(result?.value);
    }
  }
  afterEach(readable, 'getReader', (reader) => afterEach(reader, 'read', observe));
}

/**
 * @param {WritableStream} writable
 * @param {Connection} connection
 */
function observeWrites(writable, connection) {
  let isCutOff = false;

  /**
   * A query may consist of several writes. Without its first one, the server could apply the rest to an earlier statement.
   * @param {unknown} chunk
   */
  function screen(chunk) {
    try {
      return screenLateWrite(chunk);
    } catch (error) {
      isCutOff = true;
      connection.close();
      throw error;
    }
  }

  afterEach(writable, 'getWriter', (/** @type {WritableStreamDefaultWriter} */ writer) => {
    const write = writer.write.bind(writer);
    writer.write = async (chunk) => {
      if (connection.isRefused || isCutOff) throw new Error(refusedCall);

      connection.noteWrite(chunk);
      const screened = current().lateTurns > 0 ? screen(chunk) : chunk;
      const written = write(screened);

      // node:net holds back the timer's next command until this write ends, which must therefore be within the timer's turn.
      if (screened === chunk) await written;
      else written.catch(ignore); // the socket reports its own failure
    };
    return writer;
  });
}
