import { outcomes } from './helpers.js';

const matches = (text, ...patterns) => outcomes(...patterns.map(([source, flags]) => () => text.match(new RegExp(source, flags + 'g'))));

const locationAtStartup = typeof location;

export default {
  'every member of every prototype can be inspected'() {
    let length = 0;
    for (const name of Object.getOwnPropertyNames(globalThis).filter((global) => /^[A-Z]/.test(global))) {
      const prototype = globalThis[name]?.prototype;
      for (const key in prototype) {
        try {
          const value = prototype[key];
          if (value instanceof Promise) value.catch(() => {});
          else if (typeof value === 'string') length += JSON.stringify(value).length;
        } catch {
          // Most getters need an instance.
        }
      }
    }
    return length < 10_000;
  },
  'no location during startup': () => locationAtStartup,
  'Unicode properties': () => matches('aÉ1©✓●コーヒー😀[ǅ', ...['\\p{Emoji}', '\\p{Emoji_Presentation}', '\\p{ExtPict}', '\\p{sc=Kana}', '\\p{scx=Kana}', '\\P{L}', '[^\\P{Lu}]', '[[]\\p{gc=Lt}', '\\p{Nonsense}'].map((source) => [source, 'u'])),
  'set notation': () => matches('aÉ👍🏽🇩🇪', ['[\\p{L}--\\p{ASCII}]', 'v'], ['[\\p{L}&&[a-z]]', 'v'], ['\\p{RGI_Emoji}', 'v']),
  'case folding': () => matches('ÉéЖжKkΣς^', ...['é', '[а-я]', '[a-z]', 'k', '[^é]', 'σ', '\\p{Ll}', '(.)\\1', '[^^a-z]+', '(?<=[^k]).', '\\W', '\\u00e9'].flatMap((source) => [[source, 'i'], [source, 'iu']])),
  'final sigma': () => ['ΟΔΟΣ ΣΑΣ.', 'Σ', "ΑΣ'Α", 'Aσ', 'İ'].map((text) => text.toLowerCase()),
  'RegExp identity': () => [/a/.constructor === RegExp, /\p{L}/u instanceof RegExp, String(/\p{L}+/u), 'a1b'.split(/\p{N}/u), [...'ab'.matchAll(/(?<x>\p{L})/gu)].map((m) => m.groups.x)],
  'stack traces'() {
    class Custom extends Error {
      constructor() {
        super('message');
        this.name = 'Custom';
        Error.captureStackTrace(this, Custom);
      }
    }
    function thrower() { return [new Custom(), new TypeError('plain')]; }
    return thrower().map((error) => error.stack.split(' (')[0]);
  },
  'call sites'() {
    const previous = Error.prepareStackTrace;
    Error.prepareStackTrace = (_, sites) => sites;
    const holder = {};
    (function capturing() { Error.captureStackTrace(holder); })();
    const [site] = holder.stack;
    Error.prepareStackTrace = previous;
    return [site.getFunctionName(), typeof site.getFileName(), typeof site.getLineNumber()];
  },
  DOMException: () => [new DOMException('m', 'AbortError'), new DOMException()].map((e) => [e.name, e.message, e.code, String(e), typeof e.stack, e instanceof Error]),
  'built-ins': () => [Symbol.dispose, Symbol.asyncDispose, Promise.try, RegExp.escape, Error.isError, ''.toWellFormed, Map.groupBy, ArrayBuffer.prototype.transfer, globalThis.Float16Array, globalThis.WeakRef].map((value) => typeof value),
  dates: () => ['2024-01-02 03:04:05', '2024-01-02 03:04:05.123+02', 'Tue, 02-Jan-2024 03:04:05 GMT', 'Jan 2, 2024', '2024/1/2', '2024-01-02T03:04:05.123456Z'].map(Date.parse),
  structuredClone: () => outcomes(() => structuredClone(() => {}), () => structuredClone(new RangeError('a')).name, () => structuredClone({ a: [1] }, {}), () => String(structuredClone(/a/g))),
  base64: () => outcomes(() => atob(' aG k'), () => atob('*'), () => btoa('é'), () => btoa('€'), () => btoa(''), () => atob(''), () => btoa(12)),
  'text codecs': () => outcomes(() => new TextDecoder('utf-8', { fatal: true }).decode(Uint8Array.of(255)), () => new TextDecoder('none'), () => new TextDecoder().decode(), () => new TextDecoder('utf-16le').decode(Uint16Array.of(233)), () => [...new TextEncoder().encode()], () => [...new TextEncoder().encode(undefined)], () => new TextEncoder().encodeInto('é€', new Uint8Array(4))),
  'URL parsing': () => outcomes(...[['x'], ['/a b?c d#é', 'https://bücher.example:443'], ['a', new URL('http://b/c/')], ['http://a', undefined], ['postgres://u:p%40@h:1/d?a=1'], ['file:///a/../b'], ['', 'http://a/b?c#d'], ['http://a/\ud800']].map((args) => () => [URL.canParse(...args), new URL(...args), new URL(...args).origin])),
  'URL setters'() {
    const url = new URL('http://a:81/b?c=1');
    const { searchParams } = url;
    const steps = Object.entries({ search: 'd=2', protocol: 'https', host: 'e', port: '', pathname: 'f g', hash: 'h', username: 'i', href: 'http://j/?k=3' }).map(([key, value]) => (url[key] = value, `${url} ${searchParams}`));
    searchParams.delete('k');
    return outcomes(() => [steps, url.href], () => (url.href = 'invalid'));
  },
  URLSearchParams: () => outcomes(...['?a=1&&b', { a: [1, 2], b: undefined }, [['a', '~*! ']], new Map([['a', 1]]), new URLSearchParams('a=%zz'), undefined, '', [['a']]].map((init) => () => `${new URLSearchParams(init)}`)),
  'URLSearchParams methods'() {
    const params = new URLSearchParams('b=1&a=1&a=2&c=&b=3');
    params.delete('a', '1');
    params.set('b', 4);
    params.sort();
    return [`${params}`, params.has('a', '1'), params.has('a', undefined), params.get('c'), params.getAll('c'), params.get('z'), params.size, [...params.values()]];
  },
};
