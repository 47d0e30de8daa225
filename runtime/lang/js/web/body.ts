// The methods that Request and Response share (https://fetch.spec.whatwg.org/#body-mixin).
import { decodeText } from '../host.ts';
import { unfollowed } from '../runtime/async-context.ts';
import type { Content } from './content.ts';
import { state } from './define.ts';
import type { Headers } from './headers.ts';
import { parseForm } from './multipart.ts';
import { decoder, free, isSource, largeBody, readAll, type Bytes, type Payload } from './source.ts';
import { currentCaller, withCaller, type Caller } from './stack-trace.ts';

export abstract class Body {
  declare [state]: { content: Content | null; caller?: Caller };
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
    return consumeText(this, String);
  }

  json(): Promise<unknown> {
    return consumeText(this, JSON.parse);
  }

  blob(): Promise<Blob> {
    return consume(this, (bytes) => new Blob([bytes], { type: this.headers.get('content-type')?.replace(/; +/g, ';') ?? '' }));
  }

  formData(): Promise<FormData> {
    return consume(this, (bytes) => parseForm(bytes, this.headers.get('content-type') ?? ''));
  }
}

async function consume<T>(message: Body, convert: (bytes: Bytes) => T, convertText?: (text: string) => T): Promise<T> {
  const payload = message[state].content?.take() ?? '';
  const text = convertText && textAtHand(payload);
  if (typeof text === 'string') return convertText!(text);

  const caller = message[state].caller ?? currentCaller();
  try {
    const lateText = text && (await unfollowed(text));
    if (typeof lateText === 'string') return convertText!(lateText);

    const bytes = await unfollowed(readAll(payload));
    const result = convert(bytes);
    if (bytes.length > largeBody && result !== bytes && result !== bytes.buffer) free(bytes);
    return result;
  } catch (error) {
    throw withCaller(error, caller);
  }
}

function consumeText<T>(message: Body, convert: (text: string) => T): Promise<T> {
  return consume(message, (bytes) => convert(decodeText(decoder, bytes)), convert);
}

/** Returns the content if it needs no reading in chunks. */
function textAtHand(payload: Payload): string | null | undefined | Promise<string | null> {
  if (typeof payload === 'string') return (payload[0] === '\ufeff' ? payload.slice(1) : payload).toWellFormed();
  return isSource(payload) ? payload.text?.() : null;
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
