// A WebSocket server that sends the client's Authorization header, and then closes the socket.
import { createHash } from 'node:crypto';
import { createServer } from 'node:http';

createServer().on('upgrade', ({ headers }, socket) => {
  const accept = createHash('sha1').update(`${headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
  const text = Buffer.from(headers.authorization ?? 'anonymous');

  socket.on('error', () => {}).on('data', () => socket.end()); // some clients leave early
  socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`);
  socket.write(Buffer.from([0x81, text.length, ...text, 0x88, 0]));
}).listen(process.env.PORT, process.env.HOST);
