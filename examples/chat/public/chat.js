// The client keeps each message until the room has sent it back. After a reconnect, it asks for the messages that it has
// missed and sends its own again. The room recognizes those that it already has by their IDs.

/** @typedef {{ id: string, name: string, text: string }} Message */

const room = new URLSearchParams(location.search).get('room') ?? 'lobby';
const heartbeatInterval = 10_000;

/** @param {string} id */
const element = (id) => /** @type {HTMLInputElement} */ (document.getElementById(id));

/** @type {Map<string, { message: Message, item: HTMLElement, sentAt: number }>} */
const pending = new Map();
let lastNumber = 0;
let failures = 0;
let socket = connect();

element('room').textContent = room;

function connect() {
  const ws = new WebSocket(`${location.origin.replace('http', 'ws')}/rooms/${encodeURIComponent(room)}`);
  let responded = true;
  // A machine that loses power closes no connection, so only silence reveals it.
  const heartbeat = setInterval(() => {
    if (!responded) return reconnect();
    responded = false;
    if (ws.readyState === WebSocket.OPEN) ws.send('ping');
  }, heartbeatInterval);

  function reconnect() {
    clearInterval(heartbeat);
    ws.onopen = ws.onmessage = ws.onclose = null;
    ws.close();
    element('status').textContent = 'Reconnecting…';
    // The random delay keeps all clients of a failed node from returning at the same moment.
    setTimeout(() => (socket = connect()), Math.random() * Math.min(250 * 2 ** failures++, 5000));
  }

  ws.onclose = reconnect;
  ws.onopen = () => {
    element('status').textContent = 'Connected';
    ws.send(JSON.stringify({ after: lastNumber }));
    for (const { message } of pending.values()) ws.send(JSON.stringify(message));
  };
  ws.onmessage = ({ data }) => {
    responded = true;
    failures = 0;
    if (data === 'pong') return;
    const { messages, more } = JSON.parse(data);
    for (const message of messages) {
      if (message.number !== lastNumber + 1) continue; // it is shown already, or follows in a later page
      lastNumber++;
      const own = pending.get(message.id);
      if (own) element('latency').textContent = `Stored in ${Math.round(performance.now() - own.sentAt)} ms`;
      own?.item.remove();
      pending.delete(message.id);
      show('messages', message);
    }
    if (more) ws.send(JSON.stringify({ after: lastNumber }));
  };
  return ws;
}

/**
 * @param {string} list
 * @param {Message} message
 */
function show(list, { name, text }) {
  const item = element(list).appendChild(document.createElement('li'));
  item.append(Object.assign(document.createElement('b'), { textContent: name }), ` ${text}`);
  item.scrollIntoView();
  return item;
}

element('form').addEventListener('submit', (event) => {
  event.preventDefault();
  const id = crypto.getRandomValues(new Uint32Array(4)).join('-');
  const message = { id, name: element('name').value, text: element('text').value };
  element('text').value = '';
  pending.set(id, { message, item: show('pending', message), sentAt: performance.now() });
  if (socket.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message));
});
