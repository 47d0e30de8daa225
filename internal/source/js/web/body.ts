// The methods that Request and Response share (https://fetch.spec.whatwg.org/#body-mixin).
import type { Content } from './content.ts';
import { state } from './define.ts';
import type { Headers } from './headers.ts';
import { parseForm } from './multipart.ts';
import { decoder, readAll, type Bytes } from './source.ts';

export abstract class Body {
  declare [state]: { content: Content | null };
  abstract get headers(): Headers;

  get body(): ReadableStream | null {
    return this[state].content?.stream ?? null;
  }

  get bodyUsed(): boolean {
    return this[state].content?.used ?? false;
  }

  bytes(): Promise<Bytes> {
    return consume(this, (bytes) => bytes);
  }

  arrayBuffer(): Promise<ArrayBuffer> {
    return consume(this, (bytes) => bytes.buffer);
  }

  text(): Promise<string> {
    return consume(this, (bytes) => decoder.decode(bytes));
  }

  json(): Promise<unknown> {
    return consume(this, (bytes) => JSON.parse(decoder.decode(bytes)));
  }

  blob(): Promise<Blob> {
    return consume(this, (bytes) => new Blob([bytes], { type: this.headers.get('content-type')?.replace(/; +/g, ';') ?? '' }));
  }

  formData(): Promise<FormData> {
    return consume(this, (bytes) => parseForm(bytes, this.headers.get('content-type') ?? ''));
  }
}

async function consume<T>(message: Body, convert: (bytes: Bytes) => T): Promise<T> {
  return convert(await readAll(message[state].content?.take() ?? ''));
}

/** Returns a copy of a message's content. The message keeps the other copy. */
export function cloneContent(message: Body): Content | null {
  const copies = message[state].content?.split();
  if (!copies) return null;
  message[state].content = copies[0];
  return copies[1];
}

/** Copies the methods to a prototype. Packages that imitate Request and Response enumerate its own properties. */
export function includeBody(prototype: Body): void {
  const { constructor: _, ...members } = Object.getOwnPropertyDescriptors(Body.prototype) as PropertyDescriptorMap;
  Object.defineProperties(prototype, members);
}
