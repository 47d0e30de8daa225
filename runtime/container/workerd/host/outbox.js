// A message on an outbound WebSocket must wait for the proofs of its request's leased reads. The node cannot tell which request
// has sent a frame, so the message waits here.
import { node, workURL } from './bindings.js';
import { current, ignore, unattributed } from './lifetime.js';

/** @import { Lifetime } from './lifetime.js' */

/**
 * Delays a socket's send and close where necessary, and keeps their order.
 * @param {WebSocket} socket
 * @param {Lifetime} opener
 */
export function holdMessages(socket, opener) {
  const send = socket.send.bind(socket);
  const close = socket.close.bind(socket);
  let queue = Promise.resolve();
  let queued = 0;

  /** @param {() => void | Promise<void>} step */
  function enqueue(step) {
    queued++;
    queue = queue.then(step).catch(fail).catch(ignore).then(() => void queued--);
  }

  /** @param {Error} error */
  function fail(error) {
    if (socket.readyState > WebSocket.OPEN) return;
    console.warn(`closed a WebSocket whose message could not be sent: ${error.message}`);
    close(1011);
  }

  socket.send = (message) => {
    const sender = current() === unattributed ? opener : current();
    const { answers } = sender;
    if (queued === 0 && sender.provedAnswers >= answers) return send(message);

    const copy = copyOf(message);
    enqueue(async () => {
      if (sender.provedAnswers < answers) await awaitProofs(sender);
      send(copy);
    });
  };
  socket.close = (...args) => (queued === 0 ? close(...args) : enqueue(() => close(...args)));
}

/**
 * The program may reuse its buffer once send has returned.
 * @param {Parameters<WebSocket['send']>[0]} message
 */
function copyOf(message) {
  if (ArrayBuffer.isView(message)) return new Uint8Array(message.buffer, message.byteOffset, message.byteLength).slice();
  return message instanceof ArrayBuffer ? message.slice(0) : message;
}

/** @param {Lifetime} lifetime */
async function awaitProofs(lifetime) {
  const { answers, token } = lifetime;
  const response = await node.fetch(workURL, { method: 'POST', headers: { 'perigee-call': token } });
  if (!response.ok) throw new Error(await response.text());
  lifetime.provedAnswers = Math.max(lifetime.provedAnswers, answers);
}
