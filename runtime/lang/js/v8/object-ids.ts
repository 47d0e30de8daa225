// Stands for the host calls of platform/namespaces.ts. They are synchronous, so the node sends what they need with each request
// (node/worker/v8objects.go). The format of an ID is described in internal/manifest/objectid.
import { Buffer } from 'node:buffer';
import { createHash, randomBytes } from 'node:crypto';
import { currentRun } from './run.ts';

const enum At { Kind = 20, Jurisdiction = 21, Cell = 22, Checksum = 24 }
const enum Kind { Unique = 1, Named = 2 }
const jurisdictions = ['', 'eu', 'fedramp'];

interface ClassDescription {
  namespace: string;
  /** The directory of new objects, by jurisdiction. */
  cells?: number[];
  error?: string;
}

function classOf(key: string): ClassDescription {
  const classes = currentRun()?.classes;
  if (!classes) throw new Error("another function's Durable Objects can only be used in a request handler");

  const description = (JSON.parse(decodeURIComponent(classes)) as Record<string, ClassDescription>)[key];
  if (description.error) throw new Error(description.error);
  return description;
}

function withChecksum(namespace: string, id: Buffer): string {
  createHash('sha256').update(`${namespace}\0`).update(id.subarray(0, At.Checksum)).digest().copy(id, At.Checksum);
  return id.toString('hex');
}

function newId(namespace: string, id: Buffer, kind: Kind, jurisdiction: string): string {
  id.set([kind, jurisdictions.indexOf(jurisdiction), 0, 0], At.Kind);
  return withChecksum(namespace, id);
}

const operations: Record<string, (...args: string[]) => unknown> = {
  'channel.namespace': (key) => classOf(key).namespace,
  'objectid.new': (namespace, jurisdiction) => newId(namespace, randomBytes(32), Kind.Unique, jurisdiction),
  'objectid.valid': (namespace, hex) => withChecksum(namespace, Buffer.from(hex, 'hex')) === hex,

  'objectid.fromName'(text) {
    const [, namespace, jurisdiction, name] = /^(\S*) (\S*) (.*)$/s.exec(text)!;
    return newId(namespace, createHash('sha256').update(`${namespace}\0${jurisdiction}\0${name}`).digest(), Kind.Named, jurisdiction);
  },

  'channel.localizeId'(key, hex) {
    const { namespace, cells } = classOf(key);
    const id = Buffer.from(hex, 'hex');
    id.writeUInt16BE(cells?.[id[At.Jurisdiction]] ?? 0, At.Cell);
    return withChecksum(namespace, id);
  },
};

export const prepare = (op: string): ((text: string) => unknown) => operations[op];
export const host = (op: string, ...args: string[]): unknown => operations[op](...args);
