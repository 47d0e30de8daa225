// Starts real database servers on $HOST:$PORT. They only accept TLS, and the password is "secret".
import { execFileSync, spawn } from 'node:child_process';
import { chownSync, copyFileSync, existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pipeline } from 'node:stream';

const { HOST, PORT, CERTIFICATES } = process.env;
const dir = mkdtempSync(join(tmpdir(), 'database-'));
process.on('exit', () => rmSync(dir, { recursive: true, force: true }));

function serve(program, args, options) {
  const server = spawn(program, args, { cwd: dir, stdio: 'inherit', ...options }).on('exit', () => process.exit(1));
  process.on('SIGTERM', () => server.kill('SIGQUIT'));
  return server;
}

export function redis() {
  const file = (name) => join(CERTIFICATES, name);
  serve('redis-server', [
    '--bind', HOST, '--port', '0', '--tls-port', PORT, '--requirepass', 'secret', '--save', '',
    '--tls-cert-file', file('private.pem'), '--tls-key-file', file('private.key'), '--tls-ca-cert-file', file('private-ca.pem'),
  ]);
}

/** The certificate is "public" or "private". */
export async function postgres(certificate) {
  const debian = '/usr/lib/postgresql';
  const program = (name) => (existsSync(debian) ? join(debian, readdirSync(debian).at(-1), 'bin', name) : name);
  for (const type of ['pem', 'key']) copyFileSync(join(CERTIFICATES, `${certificate}.${type}`), join(dir, `server.${type}`));
  writeFileSync(join(dir, 'password'), 'secret');
  const user = process.getuid() === 0 ? { uid: 65534, gid: 65534 } : {}; // PostgreSQL refuses to run as root.
  if (user.uid) for (const name of ['.', ...readdirSync(dir)]) chownSync(join(dir, name), user.uid, user.gid);
  execFileSync(program('initdb'), ['-N', '-E', 'UTF8', '--no-locale', '-U', 'app', '-A', 'scram-sha-256', '--pwfile', 'password', 'data'], { cwd: dir, ...user });
  writeFileSync(join(dir, 'data/pg_hba.conf'), 'hostssl all all all scram-sha-256\n');

  // PostgreSQL listens before it accepts logins, so $PORT is a relay that opens when the server is ready.
  const probe = createServer();
  await new Promise((resolve) => probe.listen(0, HOST, resolve));
  const { port } = probe.address();
  await new Promise((resolve) => probe.close(resolve));
  const args = ['-D', 'data', '-h', HOST, '-p', port, '-k', '', '-F', '-l', '--ssl_cert_file=../server.pem', '--ssl_key_file=../server.key'];
  serve(program('postgres'), args, { ...user, stdio: 'pipe' }).stderr.on('data', (text) => {
    process.stderr.write(text);
    if (text.includes('ready to accept connections')) {
      createServer({ noDelay: true }, (client) => pipeline(client, connect({ port, host: HOST, noDelay: true }), client, () => {})).listen(PORT, HOST);
    }
  });
}
