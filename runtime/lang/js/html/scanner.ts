// Splits a stream of HTML into tokens, as https://html.spec.whatwg.org/#tokenization does. It scans a string with one
// character per byte, so that offsets are also byte offsets and unchanged input is copied exactly. It relies on regular
// expressions, which run many times faster than a loop in the interpreter.

export const HTML = 'http://www.w3.org/1999/xhtml';
const SVG = 'http://www.w3.org/2000/svg';
const MATHML = 'http://www.w3.org/1998/Math/MathML';

/** A range of the input. `other` is markup that no handler sees. */
export interface Lexeme {
  kind: 'text' | 'start' | 'end' | 'comment' | 'doctype' | 'other';
  start: number;
  end: number;
  /** The name of a tag as it was written, or the content of a comment or doctype. */
  value: string;
}

export interface RawAttribute {
  name: string;
  value: string;
  source: string;
}

const tagName = /[a-z][^\t\n\f\r />]*/iy;
const simpleAttributes = /(?:[\t\n\f\r ]+[^\t\n\f\r />"'=]+(?:="[^"]*")?)*[\t\n\f\r /]*>/y;
/** Text, and then a tag in lower case with simple attributes. Most of a page consists of these. */
const plainTag = new RegExp(`[^<]*<(/?)([a-z][a-z0-9-]*)(${simpleAttributes.source})`, 'y');
const attribute = /[\t\n\f\r /]*(?:>|(([^\t\n\f\r />][^\t\n\f\r />=]*)(?:[\t\n\f\r ]*=[\t\n\f\r ]*(?:"([^"]*)"?|'([^']*)'?|([^\t\n\f\r >]*)))?))/y;
const markup = /<(?:[a-z!/?]|$)/gi;
const commentEnd = /--!?>/g;
const scriptMarkup = /<!--|-->|<\/?script(?=[\t\n\f\r />])/gi;
const rawTextElements = new Set(['script', 'style', 'title', 'textarea', 'xmp', 'iframe', 'noembed', 'noframes', 'noscript', 'plaintext']);
const modeChangingElements = new Set([...rawTextElements, 'svg', 'math']);
/** More unconsumed input than this can only be markup that is incomplete. */
const longMarkup = 4096;
const endsForeignContent =
  /^(?:b|big|blockquote|body|br|center|code|d[dlt]|div|em|embed|h[1-6]|head|hr|i|img|li|listing|menu|meta|nobr|ol|p|pre|ruby|s|small|span|strong|strike|su[bp]|table|tt|u|ul|var)$/;
const containsHTML: Record<string, RegExp> = { [SVG]: /^(?:desc|title|foreignobject)$/, [MATHML]: /^(?:m[ions]|mtext)$/ };

function matchAt(pattern: RegExp, text: string, at: number): RegExpExecArray | null {
  pattern.lastIndex = at;
  return pattern.exec(text);
}

export function asciiLowerCase(text: string): string {
  return text.toLowerCase() === text ? text : text.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());
}

/** Parses the part of a tag after its name. `end` is -1 if the tag is incomplete. */
export function parseAttributes(text: string, at: number): { attributes: RawAttribute[]; selfClosing: boolean; end: number } {
  const attributes: RawAttribute[] = [];
  for (let m = matchAt(attribute, text, at); m; m = attribute.exec(text)) {
    if (m[1] === undefined) return { attributes, selfClosing: m[0].endsWith('/>'), end: attribute.lastIndex };
    attributes.push({ source: m[1], name: m[2], value: m[3] ?? m[4] ?? m[5] ?? '' });
  }
  return { attributes, selfClosing: false, end: -1 };
}

export class Scanner {
  /** The input that has not been consumed. The offsets of a lexeme are valid until the next call of `add`. */
  bytes: Uint8Array = new Uint8Array(0);
  text = '';
  #at = 0;
  #ended = false;
  #stillIncomplete = false; // saves scanning a long tag again for each chunk
  #rawText = ''; // the element whose text is being read, or "]]>" in a CDATA section
  #scriptEscapes = 0; // 1 after "<!--" in a script, and 2 after a further "<script"
  readonly #namespaces = [HTML];

  /** The namespace after the latest tag. */
  get namespace(): string {
    return this.#namespaces[this.#namespaces.length - 1];
  }

  /** Appends input, or marks its end. */
  add(chunk: Uint8Array | undefined): void {
    this.#stillIncomplete = false;
    if (!chunk) {
      this.#ended = true;
      return;
    }
    const rest = this.bytes.subarray(this.#at);
    this.bytes = new Uint8Array(rest.length + chunk.length);
    this.bytes.set(rest);
    this.bytes.set(chunk, rest.length);
    this.text = this.text.slice(this.#at);
    for (let i = 0; i < chunk.length; i += 8192) this.text += Reflect.apply(String.fromCharCode, null, chunk.subarray(i, i + 8192));
    this.#at = 0;
    this.#stillIncomplete = rest.length > longMarkup && !this.text.includes('>', rest.length);
  }

  /**
   * Consumes text and ordinary tags for as long as `accept` returns true, which is several times faster than `next`. `rest`
   * is the part of a tag after its name. Returns the consumed range.
   */
  skip(accept: (name: string, rest: string, isEnd: boolean) => boolean): Lexeme | undefined {
    if (this.#rawText || this.#stillIncomplete || this.#namespaces.length > 1) return undefined;
    const { text } = this;
    let end = (plainTag.lastIndex = this.#at);
    for (let m; (m = plainTag.exec(text)) && !modeChangingElements.has(m[2]) && accept(m[2], m[3], m[1] !== ''); ) end = plainTag.lastIndex;
    return end > this.#at ? this.#take('other', end) : undefined;
  }

  /** Returns the next lexeme, or undefined if that needs more input. */
  next(): Lexeme | undefined {
    const { text } = this;
    if (this.#at === text.length || this.#stillIncomplete) return undefined;
    if (this.#rawText) return this.#nextRawText();
    const found = matchAt(markup, text, this.#at);
    if (found?.index === this.#at) return this.#nextMarkup();
    return found ? this.#take('text', found.index) : this.#takePartialText(text.length);
  }

  #take(kind: Lexeme['kind'], end: number, value = ''): Lexeme {
    const start = this.#at;
    this.#at = end;
    return { kind, start, end, value };
  }

  /** Takes text that may continue in the next chunk, without splitting a UTF-8 sequence. */
  #takePartialText(end: number): Lexeme | undefined {
    if (this.#ended) return this.#take('text', this.text.length);
    end -= /(?:[\xc2-\xdf]|[\xe0-\xef][\x80-\xbf]?|[\xf0-\xf4][\x80-\xbf]{0,2})$/.exec(this.text.slice(Math.max(this.#at, end - 3), end))?.[0].length ?? 0;
    return end > this.#at ? this.#take('text', end) : undefined;
  }

  #nextRawText(): Lexeme | undefined {
    const { text } = this;
    const name = this.#rawText;
    if (name === 'plaintext') return this.#takePartialText(text.length);
    const pattern = name === 'script' ? scriptMarkup : new RegExp(name === ']]>' ? '\\]\\]>' : `</${name}(?=[\\t\\n\\f\\r />])`, 'gi');
    let scanned = this.#at;
    for (let m; (m = matchAt(pattern, text, scanned)); ) {
      scanned = pattern.lastIndex;
      if (name === 'script' && !this.#endsScript(m[0])) {
        if (m[0] === '<!--') scanned -= 2; // "<!-->" ends at once
      } else if (m.index > this.#at) {
        return this.#take('text', m.index);
      } else {
        this.#rawText = '';
        return name === ']]>' ? this.#take('other', scanned) : this.#nextMarkup();
      }
    }
    const tail = Math.max(scanned, text.length - name.length - 2); // the end tag may begin here
    const doubtful = text.slice(tail).search(/[<\]-]/);
    return this.#takePartialText(doubtful < 0 ? text.length : tail + doubtful);
  }

  #endsScript(found: string): boolean {
    const escapes = this.#scriptEscapes;
    if (found === '<!--') this.#scriptEscapes ||= 1;
    else if (found === '-->') this.#scriptEscapes = 0;
    else if (found[1] !== '/') this.#scriptEscapes &&= 2;
    else this.#scriptEscapes = escapes === 2 ? 1 : 0;
    return found[1] === '/' && escapes !== 2;
  }

  #nextMarkup(): Lexeme | undefined {
    const { text } = this;
    const at = this.#at;
    const isEnd = text[at + 1] === '/';
    const name = matchAt(tagName, text, at + (isEnd ? 2 : 1))?.[0];
    if (name !== undefined) {
      const afterName = tagName.lastIndex;
      const end = matchAt(simpleAttributes, text, afterName) ? simpleAttributes.lastIndex : parseAttributes(text, afterName).end;
      if (end < 0) return this.#ended ? this.#take('other', text.length) : undefined;
      if (isEnd) this.#leaveElement(asciiLowerCase(name));
      else this.#enterElement(asciiLowerCase(name), afterName);
      return this.#take(isEnd ? 'end' : 'start', end, name);
    }
    const head = text.slice(at, at + 9);
    if (head === '<' || head === '</') return this.#ended ? this.#take('text', text.length) : undefined;
    if (head.startsWith('</>')) return this.#take('other', at + 3);
    if (head === '<![CDATA[' && this.namespace !== HTML) {
      this.#rawText = ']]>';
      return this.#take('other', at + 9);
    }
    if (head.startsWith('<!--')) {
      const empty = /^<!---?>/.exec(head);
      if (empty) return this.#take('comment', at + empty[0].length);
      const close = matchAt(commentEnd, text, at + 4);
      if (close) return this.#take('comment', commentEnd.lastIndex, text.slice(at + 4, close.index));
      return this.#ended ? this.#take('comment', text.length, text.slice(at + 4).replace(/--!$|--?$/, '')) : undefined;
    }
    const close = text.indexOf('>', at);
    if (close < 0 && !this.#ended) return undefined;
    const [contentEnd, end] = close < 0 ? [text.length, text.length] : [close, close + 1];
    if (asciiLowerCase(head) === '<!doctype') return this.#take('doctype', end, text.slice(at + 9, contentEnd));
    return this.#take('comment', end, text.slice(at + (head[1] === '?' ? 1 : 2), contentEnd));
  }

  // The next two methods track as much of the tree as the tokens depend on: SVG, MathML and elements that contain only text.

  #enterElement(name: string, attributesAt: number): void {
    const { namespace } = this;
    if (name === 'svg' || name === 'math') {
      this.#namespaces.push(name === 'svg' ? SVG : MATHML);
    } else if (namespace === HTML) {
      if (rawTextElements.has(name)) this.#rawText = name;
    } else {
      const { attributes, selfClosing } = parseAttributes(this.text, attributesAt);
      const has = (pattern: RegExp): boolean => attributes.some((a) => pattern.test(`${a.name}=${a.value}`));
      const isAnnotation = namespace === MATHML && name === 'annotation-xml' && has(/^encoding=(?:text\/html|application\/xhtml\+xml)$/i);
      if (endsForeignContent.test(name) || (name === 'font' && has(/^(?:color|face|size)=/i))) this.#namespaces.pop();
      else if (!selfClosing && (isAnnotation || containsHTML[namespace].test(name))) this.#namespaces.push(HTML);
    }
  }

  #leaveElement(name: string): void {
    const { namespace } = this;
    const outer = this.#namespaces[this.#namespaces.length - 2];
    const leaves =
      namespace === HTML
        ? containsHTML[outer]?.test(name) || (outer === MATHML && name === 'annotation-xml')
        : name === (namespace === SVG ? 'svg' : 'math') || name === 'p' || name === 'br';
    if (leaves) this.#namespaces.pop();
  }
}
