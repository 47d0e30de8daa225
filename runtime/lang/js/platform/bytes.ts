// Conversions between bytes and text for the bindings.

export const utf8 = (text: string): Uint8Array<ArrayBuffer> => new TextEncoder().encode(text);
export const fromUTF8 = (bytes: Uint8Array | ArrayBuffer): string => new TextDecoder().decode(bytes);

export function toBase64(bytes: Uint8Array): string {
  const chunk = 8192; // stays below the engine's limit on arguments
  let binary = '';
  for (let i = 0; i < bytes.length; i += chunk) binary += Reflect.apply(String.fromCharCode, null, bytes.subarray(i, i + chunk));
  return btoa(binary);
}

export function fromBase64(text: string): Uint8Array<ArrayBuffer> {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i++) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

/** Splits a message that consists of a line of JSON and a body. */
export function splitHead<Head>(message: Uint8Array<ArrayBuffer>): [Head, Uint8Array<ArrayBuffer>] {
  const end = message.indexOf(10);
  return [JSON.parse(fromUTF8(message.subarray(0, end))), message.subarray(end + 1)];
}

/** Creates a response, and drops the body if the status allows none. */
export function createResponse(body: BodyInit | null, init: ResponseInit): Response {
  return new Response([204, 205, 304].includes(init.status ?? 200) ? null : body, init);
}
