// The steps that web-streams-polyfill takes for each chunk, without its helper functions. It makes about 130 calls to move a
// chunk through a TransformStream, and calls are expensive in the interpreter.
//
// A shortcut changes the polyfill's private fields and settles promises as the polyfill does, so the order of microtasks is
// the same. The first pull, the first write, size functions, closing and errors are left to the polyfill.
import './streams.ts';

type Callbacks<Names extends string> = Record<Names, ((value?: unknown) => void) | undefined>;
type Queue<T> = { _size: number; push(item: T): void; shift(): T; peek(): T };
type ReadRequest = { _chunkSteps(chunk: unknown): void; _closeSteps?(): void; _errorSteps?(error: unknown): void };
type Reader = { _ownerReadableStream?: Readable; _readRequests: Queue<ReadRequest>; read(): Promise<unknown> };
type Readable = { _state: string; _disturbed: boolean; _reader?: Reader; _readableStreamController: Source };
type Transform = { _readable: Readable; _backpressure: boolean; _backpressureChangePromise: Promise<unknown>; _backpressureChangePromise_resolve(value?: unknown): void };
type Sink = Pick<Source, '_queue' | '_strategyHWM' | '_strategySizeAlgorithm'> & { _writeAlgorithm(chunk: unknown): Promise<void> };
type Transformer = { _controlledTransformStream?: Transform; enqueue(chunk: unknown): void };

interface Source extends Record<'_started' | '_closeRequested' | '_pulling' | '_pullAgain', boolean>, Callbacks<'_pullFulfillCallback' | '_pullRejectCallback'> {
  _queue: Queue<{ value: unknown; size: number }>;
  _queueTotalSize: number;
  _strategyHWM: number;
  _strategySizeAlgorithm: unknown;
  _controlledReadableStream: Readable;
  _pullAlgorithm(): Promise<void>;
  enqueue(chunk: unknown): void;
  [pullSteps](request: ReadRequest): void;
}

interface Writable {
  _state: string;
  _backpressure: boolean;
  _writer: Callbacks<'_readyPromise_resolve' | '_readyPromise_reject'> & { _readyPromise: unknown };
  _inFlightWriteRequest: unknown;
  _writableStreamController: Sink & Callbacks<'_writeFulfillCallback' | '_writeRejectCallback'>;
}

interface Pipe extends Record<'_shuttingDown' | '_lastWriteSettled', boolean> {
  _dest: Writable;
  _lastWrite: number;
  _write(chunk: unknown): void;
  _writeSettled(number: number): void;
}

// Like the polyfill, the shortcuts ignore a program that replaces these.
const withResolvers = Promise.withResolvers.bind(Promise);
const { then } = Promise.prototype;

// A pipe that never moves reveals the polyfill's private class and constants.
const sample = new ReadableStream() as ReadableStream & Readable;
void sample.pipeTo(new WritableStream());
const pipePrototype = Object.getPrototypeOf(sample._reader!._readRequests.peek());
const { _pullAlgorithm: noPull, _strategySizeAlgorithm: defaultSize } = sample._readableStreamController;
const pullSteps: unique symbol = Object.getOwnPropertySymbols(ReadableStreamDefaultController.prototype).find((key) => key.description === '[[PullSteps]]') as never;

/** Replaces methods, which keep their attributes, and returns the originals. */
function replace<T>(prototype: object, methods: Partial<T> & ThisType<T>): T {
  const originals = Object.fromEntries(Reflect.ownKeys(methods).map((key) => [key, Reflect.get(prototype, key)]));
  Object.assign(prototype, methods);
  return originals as T;
}

/** Reports whether the stream wants a chunk. The source must have been pulled before, unless it has no pull method. */
function pullIfNeeded(source: Source, stream: Readable): boolean {
  if (source._closeRequested || !source._started || stream._state !== 'readable') return false;
  if (source._strategyHWM <= source._queueTotalSize && !stream._reader?._readRequests._size) return false;

  if (source._pulling) {
    source._pullAgain = true;
  } else if (source._pullAlgorithm !== noPull) {
    const { _pullFulfillCallback: pulled, _pullRejectCallback: failed } = source;
    source._pulling = true;
    void then.call(source._pullAlgorithm(), pulled, failed);
  }
  return true;
}

/** Returns the result of pullIfNeeded, or undefined if the polyfill has to enqueue the chunk. */
function enqueue(source: Source, stream: Readable, chunk: unknown): boolean | undefined {
  if (source._closeRequested || stream._state !== 'readable' || source._strategySizeAlgorithm !== defaultSize) return;
  if (!source._pullFulfillCallback && source._pullAlgorithm !== noPull) return;

  const requests = stream._reader?._readRequests;
  if (requests?._size) {
    requests.shift()._chunkSteps(chunk);
  } else {
    source._queue.push({ value: chunk, size: 1 });
    source._queueTotalSize++;
  }
  return pullIfNeeded(source, stream);
}

const slowSource: Source = replace<Source>(ReadableStreamDefaultController.prototype, {
  enqueue(chunk = undefined) {
    const stream = this?._controlledReadableStream;
    if (!stream || stream._readableStreamController !== this || enqueue(this, stream, chunk) === undefined) slowSource.enqueue.call(this, chunk);
  },
  [pullSteps](request) {
    const { _queue: queue, _controlledReadableStream: stream } = this;
    const canPull = this._pullFulfillCallback || this._pullAlgorithm === noPull;
    if (!canPull || this._closeRequested || this._strategySizeAlgorithm !== defaultSize) return slowSource[pullSteps].call(this, request);
    if (queue._size === 0) {
      stream._reader!._readRequests.push(request);
      return void pullIfNeeded(this, stream);
    }

    const chunk = queue.shift().value;
    this._queueTotalSize--;
    pullIfNeeded(this, stream);
    request._chunkSteps(chunk);
  },
});

const slowReader: Reader = replace<Reader>(ReadableStreamDefaultReader.prototype, {
  read() {
    const stream = this?._ownerReadableStream;
    if (stream?._state !== 'readable' || stream._reader !== this || !this._readRequests) return slowReader.read.call(this);

    const { promise, resolve, reject } = withResolvers();
    const deliver = (value: unknown): void => resolve({ value, done: false });
    const end = (): void => resolve({ value: undefined, done: true });
    stream._disturbed = true;
    stream._readableStreamController[pullSteps]({ _chunkSteps: deliver, _closeSteps: end, _errorSteps: reject });
    return promise;
  },
});

const slowTransformer: Transformer = replace<Transformer>(TransformStreamDefaultController.prototype, {
  enqueue(chunk = undefined) {
    const stream = this?._controlledTransformStream;
    let wantsMore;
    try {
      wantsMore = stream && enqueue(stream._readable._readableStreamController, stream._readable, chunk);
    } catch (error) {
      // A pipe throws if the next stage has just been canceled. The polyfill must see the same failure to end this stage.
      stream?._readable._reader?._readRequests.push({ _chunkSteps: () => { throw error; } });
    }
    if (!stream || wantsMore === undefined) return slowTransformer.enqueue.call(this, chunk);
    if (wantsMore !== stream._backpressure) return;

    stream._backpressureChangePromise_resolve();
    ({ promise: stream._backpressureChangePromise, resolve: stream._backpressureChangePromise_resolve } = withResolvers());
    stream._backpressure = true;
  },
});

// A pipe writes one chunk at a time to a sink with the default strategy, and has the only writer. So nothing looks at the
// sink's queue, and the chunk stays out of it.
const slowPipe: Pipe = replace<Pipe>(pipePrototype, {
  _write(chunk) {
    const stream = this._dest;
    const { _writer: writer, _writableStreamController: sink } = stream;
    const { _writeFulfillCallback: written, _writeRejectCallback: failed } = sink;
    const isReady = stream._state === 'writable' && !stream._backpressure && !this._shuttingDown;
    const hasDefaultStrategy = sink._strategyHWM === 1 && sink._strategySizeAlgorithm === defaultSize;
    if (!written || !isReady || !hasDefaultStrategy) return slowPipe._write.call(this, chunk);

    const number = ++this._lastWrite;
    const settle = (): void => this._writeSettled(number);
    this._lastWriteSettled = false;
    stream._inFlightWriteRequest = { _resolve: settle, _reject: settle };
    stream._backpressure = true;
    writer._readyPromise = undefined;

    void then.call(sink._writeAlgorithm(chunk), () => {
      if (stream._state !== 'writable') {
        sink._queue.push({ value: chunk, size: 0 }); // the polyfill removes it
        return written();
      }
      this._writeSettled(number);
      stream._inFlightWriteRequest = undefined;
      stream._backpressure = false;
      writer._readyPromise_resolve?.();
      writer._readyPromise_resolve = writer._readyPromise_reject = undefined;
    }, failed);
  },
});
