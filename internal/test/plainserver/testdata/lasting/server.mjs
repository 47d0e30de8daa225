// This server is described in lasting_test.go.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect } from 'node:net';

const origin = new URL(process.env.ORIGIN ?? '');

/** @type {(path: string) => Promise<void>} */
async function call(path) {
  const socket = connect(Number(origin.port), origin.hostname);
  socket.write(`GET ${path} HTTP/1.0\r\n\r\n`);
  await once(socket, 'data');
  socket.destroy();
}

await call('/clear');

let logins = 0;

createServer(async (request, response) => {
  switch (request.url) {
    case '/login':
      return response.end(String(++logins));
    case '/signup':
      setTimeout(() => call('/mail'), 200);
      return response.end('ok');
    case '/connections':
      await Promise.all(Array.from({ length: 300 }, () => call('/row')));
      return response.end('ok');
    case '/events':
      response.writeHead(200, { 'content-type': 'text/event-stream' }).write('first ');
      await call('/hold');
      return response.end('last');
    default:
      return response.end('ok');
  }
}).listen(Number(process.env.PORT ?? 8080), '127.0.0.1');
