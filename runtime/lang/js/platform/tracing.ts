// The tracing API of cloudflare:workers. Perigee records no spans, so this behaves as it does in a Worker without tracing.

type Callback<A extends unknown[], R> = (span: Span, ...args: A) => R;

class Span {
  get isTraced(): boolean {
    return false;
  }

  spanContext(): object {
    return { traceId: '0'.repeat(32), spanId: '0'.repeat(16), traceFlags: 0 };
  }

  recordException(): void {}

  end(): void {}
}

for (const name of ['addLink', 'addLinks', 'setAttribute', 'setAttributes', 'setStatus', 'updateName']) {
  Reflect.set(Span.prototype, name, function (this: Span) {
    return this;
  });
}

const enterSpan = <A extends unknown[], R>(_name: string, callback: Callback<A, R>, ...args: A): R => callback(new Span(), ...args);

export const tracing = {
  Span,
  enterSpan,
  startActiveSpan: enterSpan,
  startSpan: (): Span => new Span(),
  getActiveSpan: (): Span => new Span(),
  withActiveSpan: <A extends unknown[], R>(_span: Span, callback: (...args: A) => R, ...args: A): R => callback(...args),
};
