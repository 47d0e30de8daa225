// The binding of a declaration with many = true, which has one database for each name. A handle is D1's (d1.ts).
//
//   const { existed } = await env.TENANTS.create('acme', { jurisdiction: 'eu' }); // only this creates a database
//   const db = drizzle(env.TENANTS.get('acme'));
//   return env.TENANTS.replay(request, 'acme') ?? page(db); // runs the request where the database is
import { currentCaller, withCaller } from '../web/stack-trace.ts';
import { bind } from './config.ts';
import { Connection } from './d1-connection.ts';
import { D1Database } from './d1.ts';
import { callService } from './node-service.ts';

/** A name becomes part of a host, where any other character could address another database or service. */
const validName = /^[a-z0-9]([a-z0-9_-]{0,61}[a-z0-9_])?$/;

/** Bounds the memory of a long-lived instance. A handle keeps working after its connection has been forgotten. */
const maxConnections = 1000;

/** The handles of one database share a connection, and so the order of their calls. The least recently used comes first. */
const connections = new Map<string, Connection>();

function connectionTo(url: string): Connection {
  const connection = connections.get(url) ?? new Connection(url);
  connections.delete(url);
  connections.set(url, connection);
  if (connections.size > maxConnections) connections.delete(connections.keys().next().value!);
  return connection;
}

class Databases {
  readonly #binding: string;
  readonly #declaration: string;

  constructor(binding: string, declaration: string) {
    this.#binding = binding;
    this.#declaration = declaration;
  }

  get(name: string, options?: Perigee.DatabaseOptions): D1Database {
    const host = `${this.#checkName('get', name)}.${this.#declaration}.sql.internal`;
    return new D1Database(connectionTo(`http://${host}/run${this.#query('get', options, ['jurisdiction'])}`));
  }

  async create(name: string, options?: Perigee.DatabaseOptions): Promise<Perigee.DatabaseInfo & { existed: boolean }> {
    const path = `/${this.#checkName('create', name)}${this.#query('create', options, ['jurisdiction'])}`;
    const { status, body } = await this.#call<Perigee.DatabaseInfo>('PUT', path);
    return { ...body, existed: status !== 201 };
  }

  async info(name: string): Promise<Perigee.DatabaseInfo | null> {
    if (!this.#mayExist('info', name)) return null;
    const { status, body } = await this.#call<Perigee.DatabaseInfo>('GET', `/${name}`, true);
    return status === 404 ? null : body;
  }

  async list(options?: { after?: string; limit?: number }): Promise<Perigee.DatabaseList> {
    return (await this.#call<Perigee.DatabaseList>('GET', this.#query('list', options, ['after', 'limit']))).body;
  }

  async delete(name: string): Promise<boolean> {
    return (await this.#call('DELETE', `/${this.#checkName('delete', name)}`, true)).status !== 404;
  }

  /** Only a gateway can set Perigee-Database. Perigee-Replayed-From would not say for which database the request was moved. */
  replay(request: Request, name: string): Response | null {
    const database = `${this.#declaration}/${name}`;
    if (!this.#mayExist('replay', name) || request.headers.get('perigee-database') === database) return null;
    return new Response(null, { status: 409, headers: { 'perigee-replay': `database=${database}` } });
  }

  /** A name that a visitor has typed may be any string. */
  #mayExist(method: string, name: unknown): boolean {
    if (typeof name !== 'string') throw new TypeError(`${this.#binding}.${method}() needs the name of a database as a string`);
    return validName.test(name);
  }

  #checkName(method: string, name: string): string {
    if (this.#mayExist(method, name)) return name;
    throw new TypeError(`${this.#binding}.${method}(): invalid name ${JSON.stringify(name.slice(0, 80))}: `
      + 'use 1 to 63 lower-case letters, digits, "-" and "_", begin with a letter or digit, and do not end with "-"');
  }

  /** Refuses what it does not understand, because a jurisdiction that is ignored would let data leave it. */
  #query(method: string, options: unknown, known: string[]): string {
    if (options === undefined) return '';
    const refusal = (problem: string): TypeError => new TypeError(`${this.#binding}.${method}() ${problem}`);
    if (typeof options !== 'object' || options === null) throw refusal(`needs its options as an object with ${known.join(' or ')}`);
    const unknown = Object.keys(options).find((key) => !known.includes(key));
    if (unknown !== undefined) throw refusal(`has no option ${unknown}: pass only ${known.join(' or ')}`);

    let query = '';
    for (const key of known) {
      const value: unknown = Reflect.get(options, key);
      if (value === undefined || value === null) continue;
      if (key === 'jurisdiction' && (typeof value !== 'string' || value === '')) throw refusal('needs the name of a jurisdiction, such as "eu"');
      query += `${query ? '&' : '?'}${key}=${encodeURIComponent(String(value))}`;
    }
    return query;
  }

  async #call<T>(method: string, path: string, mayBeAbsent = false): Promise<{ status: number; body: T }> {
    const caller = currentCaller();
    const { status, text } = await callService({ caller, method, url: `http://${this.#declaration}.sql.internal/names${path}` });
    const body = JSON.parse(text);
    if (status < 300 || (status === 404 && mayBeAbsent)) return { status, body };
    throw Object.assign(withCaller(new Error(body.error.message), caller), { code: body.error.reason });
  }
}

bind('databases', ({ name, resource }) => new Databases(name, resource));
