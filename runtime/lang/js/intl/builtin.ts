// Support for adding methods to the engine's built-in objects.

/** Adds non-enumerable properties, as built-in methods are. */
export function define(target: object, properties: object): void {
  for (const [name, value] of Object.entries(properties)) {
    Object.defineProperty(target, name, { value, writable: true, configurable: true });
  }
}

/** Converts the receiver of a String method. */
export function thisString(value: unknown): string {
  if (value === undefined || value === null) throw new TypeError('String method called on null or undefined');
  return `${value as string}`;
}

const loneSurrogate = /([\ud800-\udbff](?![\udc00-\udfff])|(?<![\ud800-\udbff])[\udc00-\udfff])/;

/** Converts the text between lone surrogates, which cannot be sent to the host as UTF-8. */
export function mapWellFormed(text: string, convert: (piece: string) => string): string {
  if (text.isWellFormed()) return convert(text);
  return text.split(loneSurrogate).map((piece, i) => (i % 2 ? piece : convert(piece))).join('');
}
