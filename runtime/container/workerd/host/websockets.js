// Observes outbound WebSockets.
import { Connection } from './connections.js';
import { refusedCall, refusesConnection } from './late.js';
import { holdMessages } from './outbox.js';

const { addEventListener } = EventTarget.prototype;

/**
 * @param {WebSocket} socket
 * @param {string} url
 */
function track(socket, url) {
  const connection = new Connection(() => socket.readyState <= WebSocket.OPEN && socket.close(1000));
  connection.address = URL.parse(url)?.host ?? connection.address;

  for (const type of ['message', 'close', 'error']) {
    addEventListener.call(socket, type, (event) => {
      if (connection.isMuted) event.stopImmediatePropagation();
      else if (type === 'message') connection.noteRead();
      else connection.noteClose();
    });
  }

  holdMessages(socket, connection.opener);
  const send = socket.send.bind(socket);
  socket.send = (message) => {
    connection.noteWrite();
    send(message);
  };
  return socket;
}

/**
 * A socket that the program passes on to its client is never accepted, and ends with that client.
 * @param {WebSocket & { accept(...args: unknown[]): void }} socket
 * @param {string} url
 */
export function trackOnAccept(socket, url) {
  const accept = socket.accept.bind(socket);
  socket.accept = (...args) => {
    accept(...args);
    socket.accept = accept;
    track(socket, url);
  };
}

globalThis.WebSocket = new Proxy(WebSocket, {
  construct(target, args, subclass) {
    if (refusesConnection()) throw new Error(refusedCall);
    return track(Reflect.construct(target, args, subclass), String(args[0]));
  },
});
