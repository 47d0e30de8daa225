import dns from 'node:dns/promises';
import { once } from 'node:events';
import net from 'node:net';
import tls from 'node:tls';
import { ca, cert, key } from './certificates.mjs';

const [host, port] = process.env.SERVICE.split(':');
const text = async (socket) => Buffer.concat(await socket.toArray()).toString();
const privately = (options) => tls.connect({ host, port, ALPNProtocols: ['private'], ...options });

function who(socket) {
  socket.write('WHO\n');
  return text(socket).then((reply) => [reply, socket.authorized], (error) => error.code ?? error.message);
}

function events(socket) {
  const seen = [];
  for (const name of ['connect', 'ready', 'secureConnect', 'data', 'end', 'timeout']) socket.on(name, () => seen.push(name));
  socket.on('error', (error) => seen.push(error.code));
  return new Promise((resolve) => socket.on('close', (failed) => resolve([...seen, failed, socket.readyState])));
}

export default {
  events: () => Promise.all([net, tls].map((module) => events(module.connect(port, host).end('WHO\n')))),
  'a large echo': () => Promise.all([net, tls].map(async (module) => {
    const [socket, data] = [module.connect({ host, port }), 'abcdefg'.repeat(200_000)];
    socket.write('ECHO\n');
    return [(await text(socket.end(data))) === data, socket.bytesRead];
  })),
  reset() {
    const socket = net.connect(port, host, () => socket.write('RESET\n'));
    return events(socket);
  },
  timeout() {
    const socket = net.connect(port, host, () => socket.setTimeout(20, () => socket.destroy()).write('SILENCE\n'));
    return events(socket);
  },
  async reconnect() {
    const socket = new net.Socket();
    return [await events(socket.connect(port, host).end('WHO\n')), await events(socket.connect(port, host).end('WHO\n'))];
  },
  verification: () => Promise.all([
    tls.connect({ host, port }),
    tls.connect({ host, port, ca }),
    privately(),
    privately({ rejectUnauthorized: false }),
    privately({ ca: [Buffer.from(ca)] }),
    privately({ secureContext: tls.createSecureContext({ ca, cert, key }) }),
    privately({ ca, servername: 'wrong.test' }),
    privately({ ca, servername: 'wrong.test', checkServerIdentity: tls.checkServerIdentity }),
    privately({ ca, servername: 'wrong.test', checkServerIdentity() {} }),
    privately({ ca, checkServerIdentity: tls.checkServerIdentity }),
    privately({ ca, checkServerIdentity: () => new Error('not pinned') }),
    privately({ checkServerIdentity() {} }),
  ].map(who)),
  async handshake() {
    const socket = privately({ ca, maxVersion: 'TLSv1.2' });
    await once(socket, 'secureConnect');
    const peer = socket.getPeerCertificate();
    return [socket.getProtocol(), socket.alpnProtocol, socket.remoteAddress, peer.issuer.CN, peer.subjectaltname, peer.valid_to, peer.fingerprint256, peer.serialNumber];
  },
  async STARTTLS() {
    const socket = net.connect(port, host);
    socket.write('STARTTLS private\n');
    await once(socket, 'data');
    return who(tls.connect({ socket, ca }));
  },
  isIP: () => ['1.2.3.4', '1.2.3', '01.2.3.4', '256.0.0.1', '::', '::ffff:1.2.3.4', 'fe80::1%eth0', '1::2::3', 'host', ''].map(net.isIP),
  lookup: () => dns.lookup(host),
};

export const unsupported = {
  'a host outside outbound': [() => once(net.connect(port, 'localhost'), 'connect'), /EACCES.*outbound/],
  'MX records': [() => dns.resolveMx('localhost'), /type MX are not supported/],
  servers: [() => net.createServer(), /createServer is not supported/],
};
