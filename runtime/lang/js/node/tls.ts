// node:tls for clients. The host performs the handshake and verifies the certificate.
import { Buffer } from 'node:buffer';
import { digest } from '../crypto/primitives.ts';
import { codedError, host } from '../host.ts';
import type { CertificateInfo, Connection, ConnectionInfo, TLSOptions } from '../net/connection.ts';
import { canonicalIPv6, isIP } from '../net/ip.ts';
import { toBuffer, toBytes } from './internal/bytes.ts';
import { notSupported, unsupported } from './internal/errors.ts';
import { Socket, connectArguments, type ConnectOptions } from './internal/socket.ts';

interface PeerCertificate {
  subjectaltname?: string;
  issuerCertificate?: PeerCertificate;
  [field: string]: unknown;
}

interface Options extends ConnectOptions {
  servername?: string;
  rejectUnauthorized?: boolean;
  checkServerIdentity?: (hostname: string, certificate: PeerCertificate) => Error | undefined;
  secureContext?: SecureContext;
  minVersion?: string;
  maxVersion?: string;
}

export const DEFAULT_MIN_VERSION = 'TLSv1.2';
export const DEFAULT_MAX_VERSION = 'TLSv1.3';

const text = (value: unknown, name: string): string => new TextDecoder().decode(toBytes(value, name));
const pemList = (value: unknown, name: string) => (value ? [value].flat().map((item) => text(item, name).trim()).join('\n') : undefined);

export class SecureContext {
  readonly context: Partial<TLSOptions>;

  constructor(options: Options = {}) {
    for (const name of ['pfx', 'crl', 'ciphers', 'sigalgs', 'pskCallback', 'isServer']) {
      if (options[name]) throw notSupported(`the TLS option ${name}`);
    }
    const method = /^(?:TLS|SSLv23|(TLSv1_2))_(?:client_)?method$/.exec(String(options.secureProtocol || 'TLS_method'));
    if (!method) throw notSupported(`the TLS protocol ${options.secureProtocol}`, 'use minVersion and maxVersion');
    const passphrase = options.passphrase ? toBytes(options.passphrase, 'passphrase') : null;
    this.context = {
      ca: pemList(options.ca, 'ca'),
      cert: pemList(options.cert, 'cert'),
      key: options.key ? host('key.import', 'pem', pemList(options.key, 'key'), passphrase) : undefined,
      minVersion: options.minVersion,
      maxVersion: method[1] ? 'TLSv1.2' : options.maxVersion,
    };
  }
}

export const createSecureContext = (options?: Options) => new SecureContext(options);

export class TLSSocket extends Socket {
  readonly encrypted = true;
  authorized = false;
  authorizationError: string | null = null;
  alpnProtocol: string | false | null = null;
  servername: string | false;

  readonly #options: Options;
  readonly #settings: TLSOptions;
  #handshake: ConnectionInfo['tls'];

  constructor(socket?: unknown, options: Options = {}) {
    super(options);
    const { servername, ALPNProtocols: protocols, rejectUnauthorized, secureContext } = (this.#options = options);
    if (protocols && !Array.isArray(protocols)) throw notSupported('ALPNProtocols in wire format', 'pass an array of names');
    this.servername = servername || false;
    this.#settings = {
      ...(secureContext ?? new SecureContext(options)).context,
      serverName: servername || options.host || '',
      alpn: Array.isArray(protocols) ? protocols.map((name) => text(name, 'ALPNProtocols')) : undefined,
      insecure: rejectUnauthorized === undefined ? process.env.NODE_TLS_REJECT_UNAUTHORIZED === '0' : rejectUnauthorized === false,
      anyName: typeof options.checkServerIdentity === 'function',
    };
    if (socket instanceof Socket) this._takeOver(socket);
    else if (socket) throw notSupported('TLS over a stream that is not a net.Socket');
  }

  protected override _prepare(connection: Connection, written?: Promise<unknown>): void {
    this.#settings.serverName ||= connection.hostname;
    connection.startTLS(this.#settings, written);
  }

  protected override _opened({ tls }: ConnectionInfo): void {
    this.#handshake = tls;
    this.alpnProtocol = tls?.alpn || false;
    const problem = (tls?.unverified ?? this.#checkIdentity()) as NodeJS.ErrnoException | undefined;
    this.authorized = !problem;
    this.authorizationError = problem ? (problem.code ?? problem.message) : null;
    if (problem && !this.#settings.insecure) this.destroy(problem);
    else for (const event of ['secureConnect', 'secure']) this.emit(event);
  }

  #checkIdentity(): unknown {
    try {
      return this.#options.checkServerIdentity?.(this.#settings.serverName, this.getPeerCertificate(true));
    } catch (error) {
      return error || new Error('checkServerIdentity failed');
    }
  }

  getProtocol(): string | null {
    return this.#handshake?.version ?? null;
  }

  getCipher() {
    return this.#handshake && { name: this.#handshake.cipher, standardName: this.#handshake.cipher, version: this.#handshake.version };
  }

  getPeerCertificate(detailed = false): PeerCertificate {
    const chain = this.#handshake?.certificates.slice(0, detailed ? undefined : 1).map(describeCertificate) ?? [{}];
    for (let i = 1; i < chain.length; i++) chain[i - 1].issuerCertificate = chain[i];
    return chain[0];
  }

  getSession(): undefined {}

  isSessionReused(): boolean {
    return false;
  }
}

function describeCertificate(info: CertificateInfo): PeerCertificate {
  const raw = Buffer.from(info.raw, 'base64');
  const fingerprint = (hash: string) => toBuffer(digest(hash, raw)).toString('hex').toUpperCase().replace(/..(?!$)/g, '$&:');
  return {
    subject: info.subject,
    issuer: info.issuer,
    subjectaltname: info.altNames || undefined,
    ca: info.ca,
    valid_from: info.notBefore,
    valid_to: info.notAfter,
    fingerprint: fingerprint('sha1'),
    fingerprint256: fingerprint('sha256'),
    fingerprint512: fingerprint('sha512'),
    serialNumber: info.serial,
    raw,
  };
}

/** Matches a host against the subject alternative names. A wildcard stands for one whole label (RFC 9525). */
export function checkServerIdentity(hostname: string, cert: PeerCertificate): Error | undefined {
  const name = String(hostname).toLowerCase().replace(/\.$/, '');
  const accepted = isIP(name) ? [`ip address:${canonicalIPv6(name) ?? name}`] : [`dns:${name}`, `dns:${name.replace(/^[^.]+(?=\..+\.)/, '*')}`];
  if (cert.subjectaltname?.toLowerCase().split(', ').some((entry) => accepted.includes(entry))) return undefined;
  const reason = `${hostname} is not in the certificate's altnames: ${cert.subjectaltname ?? ''}`;
  return Object.assign(codedError('ERR_TLS_CERT_ALTNAME_INVALID', reason), { reason, host: hostname, cert });
}

export function connect(...args: unknown[]): TLSSocket {
  const [options, listener] = connectArguments(args);
  const socket = new TLSSocket(options.socket, options);
  if (listener) socket.once('secureConnect', listener);
  if (options.socket) return socket;
  if (options.timeout) socket.setTimeout(options.timeout);
  return socket.connect(options);
}

export const { Server, createServer } = unsupported('tls', ['Server', 'createServer'], 'the gateway terminates TLS');

export default { DEFAULT_MAX_VERSION, DEFAULT_MIN_VERSION, SecureContext, Server, TLSSocket, checkServerIdentity, connect, createSecureContext, createServer };
