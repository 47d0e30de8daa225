import { connect } from 'cloudflare:sockets';
import { exit } from 'node:process';

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

let kept;
let hasRetried = false;

function open(address) {
  const socket = connect(address);
  const [writer, reader] = [socket.writable.getWriter(), socket.readable.getReader()];
  void socket.closed.then(() => sleep(3000)).then(() => (hasRetried = true));
  return { socket, query: () => writer.write(new Uint8Array([7])).then(() => reader.read()) };
}

const routes = {
  call: () => fetch('http://origin.test/').then((response) => response.status),
  exit: () => process.exit(1),
  nativeExit: () => exit(1),

  query: async (address) => (await (kept ??= open(address)).query()).value[0],
  transaction: (address) => routes.query(address).then(routes.call).then(() => sleep(600_000)),
  disconnect: () => kept.socket.close(),
  retried: () => hasRetried,

  method: (_, request) => (request.method === 'HEAD' ? 'four' : ''),
  length: () => new Response(null, { headers: { 'content-length': '1234' } }),
};

export default {
  async fetch(request) {
    const { pathname, search } = new URL(request.url);
    const result = await routes[pathname.slice(1)]?.(search.slice(1), request);
    return result instanceof Response ? result : new Response(String(result));
  },
};
