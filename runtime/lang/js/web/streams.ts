// The Streams standard. The engine implements an early draft of it, so programs get web-streams-polyfill instead.
import polyfill from '../../modules/npm/webstreams.js';
import { isBytes, viewOf } from '../host.ts';
import { streamLengths } from './content.ts';
import { define, defineInterfaces } from './define.ts';
import { encoder, toSource, toStream } from './source.ts';

defineInterfaces({ ...polyfill });

class TextEncoderStream extends TransformStream<string, Uint8Array> {
  constructor() {
    let pending = ''; // a high surrogate whose other half may be in the next chunk
    super({
      transform(chunk, controller) {
        const text = `${pending}${chunk}`;
        const end = (text.charCodeAt(text.length - 1) & 0xfc00) === 0xd800 ? text.length - 1 : text.length;
        pending = text.slice(end);
        if (end > 0) controller.enqueue(encoder.encode(text.slice(0, end)));
      },
      flush(controller) {
        if (pending) controller.enqueue(encoder.encode(pending));
      },
    });
  }

  get encoding(): string {
    return 'utf-8';
  }
}

class TextDecoderStream extends TransformStream<Uint8Array, string> {
  readonly encoding: string;
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;

  constructor(label = 'utf-8', options: TextDecoderOptions = {}) {
    const decoder = new TextDecoder(label, options);
    const emit = (text: string, controller: TransformStreamDefaultController<string>): void => {
      if (text) controller.enqueue(text);
    };
    super({
      transform: (bytes, controller) => emit(decoder.decode(bytes, { stream: true }), controller),
      flush: (controller) => emit(decoder.decode(), controller),
    });
    this.encoding = decoder.encoding;
    this.fatal = decoder.fatal;
    this.ignoreBOM = decoder.ignoreBOM;
  }
}

/** Passes bytes through, and fails if their number differs from a given length. */
function byteTransformer(length?: number): Transformer<unknown, Uint8Array> {
  let written = 0;
  return {
    transform(chunk, controller) {
      if (typeof chunk !== 'string' && !isBytes(chunk)) throw new TypeError('this stream only accepts bytes and strings');
      const bytes = typeof chunk === 'string' ? encoder.encode(chunk) : new Uint8Array(viewOf(chunk));
      written += bytes.length;
      if (written > (length ?? written)) throw new TypeError(`more than ${length} bytes were written to a FixedLengthStream`);
      controller.enqueue(bytes);
    },
    flush() {
      if (written < (length ?? written)) throw new TypeError(`a FixedLengthStream was closed after ${written} of ${length} bytes`);
    },
  };
}

/** An extension of Workers. */
class IdentityTransformStream extends TransformStream<unknown, Uint8Array> {
  constructor(strategy?: QueuingStrategy) {
    super(byteTransformer(), strategy);
  }
}

/** An extension of Workers. A message whose body is the readable side gets a Content-Length. */
class FixedLengthStream extends TransformStream<unknown, Uint8Array> {
  constructor(length: number | bigint, strategy?: QueuingStrategy) {
    if (!Number.isSafeInteger(Number(length)) || length < 0) throw new TypeError('the length must be a non-negative integer');
    super(byteTransformer(Number(length)), strategy);
    streamLengths.set(this.readable, Number(length));
  }
}

defineInterfaces({ TextEncoderStream, TextDecoderStream, IdentityTransformStream, FixedLengthStream });

/** An extension of Workers. */
define(ReadableStreamBYOBReader.prototype, {
  readAtLeast(this: ReadableStreamBYOBReader, min: number, view: Uint8Array<ArrayBuffer>) {
    return (this.read as (view: unknown, options: { min: number }) => Promise<unknown>)(view, { min });
  },
});

define(Blob.prototype, {
  stream(this: Blob) {
    const stream = toStream(() => toSource(this));
    streamLengths.set(stream, this.size);
    return stream;
  },
});
