// Bindings to classes of Durable Objects: namespaces and stubs. Also connects RPC to the objects that the program runs.
import { host, prepare } from '../host.ts';
import { DurableObjectId } from '../objects/id.ts';
import { remoteMember } from '../rpc/call.ts';
import { DurableObject, loopback, ServiceStub } from '../rpc/classes.ts';
import type { Main } from '../rpc/session.ts';
import { invokeInstance } from '../rpc/stub.ts';
import { openChannel, type Target } from '../runtime/channel.ts';
import { bind, config } from './config.ts';
import { adapters } from './entry.ts';
import { exportEntrypoints } from './entrypoints.ts';
import { fetchObject } from './object-fetch.ts';
import { objectHooks, reportFailure } from './object.ts';
import { followRedirects } from './redirect.ts';

const idFromName = prepare<string>('objectid.fromName');

interface StubOptions {
  /** The node checks the value. */
  locationHint?: string | null;
}

export class DurableObjectNamespace {
  /** The class's key in the manifest. */
  readonly #key: string;
  readonly #jurisdiction: string;

  constructor(key: string, jurisdiction = '') {
    this.#key = key;
    this.#jurisdiction = jurisdiction;
  }

  /** The namespace of another function's class can change while this program is deployed. */
  #namespace(): string {
    return config.namespaces?.[this.#key] ?? host<string>('channel.namespace', this.#key);
  }

  idFromName(name: string): DurableObjectId {
    const namespace = this.#namespace();
    const text = `${name}`;
    return new DurableObjectId(namespace, idFromName(`${namespace} ${this.#jurisdiction} ${text}`), text);
  }

  newUniqueId(options?: { jurisdiction?: string | null }): DurableObjectId {
    const namespace = this.#namespace();
    let hex = host<string>('objectid.new', namespace, this.#narrow(options?.jurisdiction));
    try {
      hex = host<string>('channel.localizeId', this.#key, hex);
    } catch {
      // The program is starting. The ID works without a nearby cell.
    }
    return new DurableObjectId(namespace, hex, undefined);
  }

  idFromString(text: string): DurableObjectId {
    const namespace = this.#namespace();
    const hex = `${text}`.toLowerCase();
    if (!/^[0-9a-f]{64}$/.test(hex)) throw new TypeError('Invalid Durable Object ID: must be 64 hex digits');
    if (!host<boolean>('objectid.valid', namespace, hex)) throw wrongNamespace();
    return new DurableObjectId(namespace, hex, undefined);
  }

  get(id: DurableObjectId, options?: StubOptions): DurableObjectStub {
    const namespace = DurableObjectId.namespaceOf(id);
    if (namespace === undefined) throw new TypeError("Failed to execute 'get' on 'DurableObjectNamespace': parameter 1 is not of type 'DurableObjectId'.");
    if (namespace !== this.#namespace()) throw wrongNamespace();
    if (this.#jurisdiction && id.jurisdiction !== this.#jurisdiction) throw new TypeError(`The Durable Object ID is not in the jurisdiction "${this.#jurisdiction}".`);
    return new DurableObjectStub(this.#key, id, options);
  }

  getByName(name: string, options?: StubOptions): DurableObjectStub {
    return new DurableObjectStub(this.#key, this.idFromName(name), options);
  }

  /** A call fails if the function has no node in the jurisdiction. */
  jurisdiction(name: string | null | undefined): DurableObjectNamespace {
    return new DurableObjectNamespace(this.#key, this.#narrow(name));
  }

  #narrow(jurisdiction: string | null | undefined): string {
    if (jurisdiction === null || jurisdiction === undefined) return this.#jurisdiction;
    if (jurisdiction !== 'eu' && jurisdiction !== 'fedramp') throw new TypeError(`unknown jurisdiction "${jurisdiction}": use "eu" or "fedramp"`);
    if (this.#jurisdiction && this.#jurisdiction !== jurisdiction) throw new TypeError(`the namespace is already restricted to the jurisdiction "${this.#jurisdiction}"`);
    return jurisdiction;
  }
}

const wrongNamespace = (): TypeError => new TypeError('Durable Object ID is not valid for this namespace.');

class DurableObjectStub {
  readonly #target: Target;
  // Fields are defined directly, whereas an assignment would consult the proxy below.
  readonly name: string | undefined = undefined;
  readonly id: DurableObjectId | undefined = undefined;

  constructor(key: string, id: DurableObjectId, options: StubOptions | undefined) {
    this.id = id;
    this.name = id.name;
    this.#target = { className: key, id: id.toString(), name: id.name, hint: `${options?.locationHint ?? ''}` };
  }

  async fetch(input: RequestInfo | URL, init?: RequestInit): Promise<Response> {
    return followRedirects(new Request(input, init), (request) => fetchObject(this.#target, request));
  }

  connect(): never {
    throw new TypeError('Perigee does not support connect() on a Durable Object: use a WebSocket, or pass streams through RPC');
  }

  static {
    // Every name that a stub lacks is a remote member.
    Object.setPrototypeOf(this.prototype, new Proxy(Object.create(ServiceStub.prototype) as object, {
      get(object, key, stub: object) {
        const isLocal = typeof key === 'symbol' || key in object || key === 'then' || key === 'toJSON' || !(#target in stub);
        return isLocal ? Reflect.get(object, key, stub) : remoteMember(openChannel, stub.#target, key);
      },
    }));
  }
}

function refuseCall(): never {
  throw new TypeError('The receiving Durable Object does not support RPC, because its class was not declared with `extends DurableObject`. ' +
    'In order to enable RPC, make sure your class extends the special class `DurableObject`, which can be imported from the module "cloudflare:workers".');
}

function mainOf(object: object): Main {
  return { invoke: object instanceof DurableObject ? (path, args) => invokeInstance(object, path, args) : refuseCall, failed: reportFailure };
}

/** The class of a Workflow has a hyphen, and is no export. */
const exportedClasses = Object.keys(config.namespaces ?? {}).filter((name) => !name.includes('-'));

for (const name of exportedClasses) loopback[name] = new DurableObjectNamespace(name);

adapters.objects = (next, program) => {
  for (const name of exportedClasses) {
    if (typeof program[name] !== 'function') throw new TypeError(`the export ${name} must be a class, because the configuration declares it as a Durable Object`);
  }
  exportEntrypoints(program);
  return (request, env, ctx) => {
    ctx.exports = loopback;
    return next(request, env, ctx);
  };
};

objectHooks.exports = loopback;
objectHooks.createId = ({ className, id, name }) => new DurableObjectId(config.namespaces![className], id, name);
objectHooks.mainOf = mainOf;

bind('object', ({ resource }) => new DurableObjectNamespace(resource));
