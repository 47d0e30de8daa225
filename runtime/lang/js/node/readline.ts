// node:readline splits a stream into lines. A function has no terminal, so the interactive features are missing.
import EventEmitter from 'node:events';
import type { Readable } from 'node:stream';
import { StringDecoder } from 'node:string_decoder';
import { invalidType, unsupported } from './internal/errors.ts';

type Options = Readable | { input: Readable; signal?: AbortSignal };

const noTerminal = 'a function has no terminal';

class Interface extends EventEmitter {
  readonly input: Readable;
  closed = false;
  #decoder = new StringDecoder();
  #partial = '';
  #afterCarriageReturn = false;

  constructor(options: Options) {
    super();
    const { input, signal } = 'input' in options ? options : { input: options };
    if (!input) throw invalidType('input', 'a readable stream');
    this.input = input.on('data', this.#receive).on('error', (error) => this.emit('error', error)).resume();
    input.on('end', () => {
      if (this.#partial && !this.closed) this.emit('line', this.#partial);
      this.close();
    });
    signal?.addEventListener('abort', () => this.close());
  }

  #receive = (chunk: Buffer | string): void => {
    let text = this.#decoder.write(chunk);
    if (this.#afterCarriageReturn) text = text.replace(/^\n/, '');
    this.#afterCarriageReturn = text.endsWith('\r');
    const lines = text.split(/\r\n|\r|\n/);
    lines[0] = this.#partial + lines[0];
    this.#partial = lines.pop()!;
    for (const line of lines) this.emit('line', line);
  };

  pause(): this {
    this.input.pause();
    return this;
  }

  resume(): this {
    this.input.resume();
    return this;
  }

  close(): void {
    if (this.closed) return;
    this.closed = true;
    this.input.off('data', this.#receive).pause();
    this.emit('close');
  }

  async *[Symbol.asyncIterator](): AsyncIterator<string> {
    for await (const [line] of EventEmitter.on(this, 'line', { close: ['close'] })) yield line;
  }
}

Object.assign(Interface.prototype, unsupported('readline.Interface', ['prompt', 'question', 'write'], noTerminal));

export = {
  ...unsupported('readline', ['clearLine', 'clearScreenDown', 'cursorTo', 'emitKeypressEvents', 'moveCursor'], noTerminal),
  Interface,
  createInterface: (options: Options) => new Interface(options),
};
