// Recognizes IP addresses as Node.js does.

/** The host name from which node:dns got each address. The outbound policy lists names, so sockets connect by name. */
export const resolvedNames = new Map<string, string>();
const maxResolvedNames = 4096;

export function rememberName(address: string, name: string): void {
  resolvedNames.delete(address);
  resolvedNames.set(address, name);
  if (resolvedNames.size > maxResolvedNames) resolvedNames.delete(resolvedNames.keys().next().value!);
}

export function isIPv4(text: unknown): boolean {
  const parts = String(text).split('.');
  return parts.length === 4 && parts.every((part) => /^(0|[1-9]\d{0,2})$/.test(part) && Number(part) < 256);
}

/** Returns the canonical form of an IPv6 address, without its zone. */
export function canonicalIPv6(text: unknown): string | undefined {
  const address = /^([\da-f]*:[\da-f:.]+)(%[\da-z.:-]+)?$/i.exec(String(text))?.[1];
  try {
    return address && new URL(`http://[${address}]`).hostname.slice(1, -1);
  } catch {
    return undefined;
  }
}

export const isIPv6 = (text: unknown): boolean => canonicalIPv6(text) !== undefined;

export function isIP(text: unknown): number {
  if (isIPv4(text)) return 4;
  return isIPv6(text) ? 6 : 0;
}
