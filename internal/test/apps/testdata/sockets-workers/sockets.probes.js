import { connect } from 'cloudflare:sockets';

const bytes = (text) => new TextEncoder().encode(text);

async function ask(socket, command) {
  await socket.writable.getWriter().write(bytes(command));
  return new Response(socket.readable).text();
}

async function upgrade(address, certificate) {
  const socket = connect(address, { secureTransport: 'starttls' });
  const [writer, reader] = [socket.writable.getWriter(), socket.readable.getReader()];
  await writer.write(bytes(`STARTTLS ${certificate}\n`));
  await reader.read();
  writer.releaseLock();
  reader.releaseLock();
  return ask(socket.startTls(), 'WHO\n');
}

export default {
  async plain({ env }) {
    const socket = connect(env.SERVICE);
    return [(await socket.opened).remoteAddress, await ask(socket, 'WHO\n'), await socket.close(), await socket.closed];
  },
  async 'half-open echo'({ env }) {
    const socket = connect(env.SERVICE, { allowHalfOpen: true });
    const data = 'abcdefg'.repeat(100_000);
    const [echo] = await Promise.all([new Response(socket.readable).text(), new Response(`ECHO\n${data}`).body.pipeTo(socket.writable)]);
    return echo === data;
  },
  TLS: ({ env }) => ask(connect(env.SERVICE, { secureTransport: 'on' }), 'WHO\n'),
  startTls: ({ env }) => upgrade(env.SERVICE, 'public'),
  'an untrusted certificate': ({ env }) => upgrade(env.SERVICE, 'private').catch(() => 'rejected'),
};
