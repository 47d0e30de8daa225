// A TCP server on $HOST:$PORT. A connection starts with a TLS handshake or with one of the commands below. TLS uses the
// public certificate, or the private one if the client offers the protocol "private" or sends STARTTLS private.
import { readFileSync } from 'node:fs';
import { createServer } from 'node:net';
import tls from 'node:tls';

const file = (name) => readFileSync(`${process.env.CERTIFICATES}/${name}`);
const secure = (name) =>
  tls.createServer(
    { cert: file(`${name}.pem`), key: file(`${name}.key`), ca: file('private-ca.pem'), requestCert: true, rejectUnauthorized: false, ALPNProtocols: [name] },
    serve,
  );
const servers = { public: secure('public'), private: secure('private') };

const commands = {
  ECHO: (socket) => socket.pipe(socket),
  WHO: (socket) => socket.end(`encrypted=${Boolean(socket.encrypted)} client=${(socket.authorized && socket.getPeerCertificate().subject?.CN) || 'none'}`),
  RESET: (socket) => socket.resetAndDestroy(),
  SILENCE: (socket) => socket.resume(),
  STARTTLS(socket, name) {
    socket.write('OK');
    servers[name].emit('connection', socket);
  },
};

function serve(socket) {
  socket.on('error', () => {}).once('data', (data) => {
    socket.pause();
    if (data[0] === 0x16) {
      socket.unshift(data);
      return servers[data.includes('private') ? 'private' : 'public'].emit('connection', socket);
    }
    const end = data.indexOf('\n');
    socket.unshift(data.subarray(end + 1));
    const [command, argument] = data.toString('latin1', 0, end).split(' ');
    commands[command](socket, argument);
  });
}

createServer({ allowHalfOpen: true }, serve).listen(process.env.PORT, process.env.HOST);
