// The ID of a Durable Object. The host computes and checks its bytes (internal/manifest/objectid).

/** In the order of their numbers in an ID. */
const jurisdictions = [undefined, 'eu', 'fedramp'];
const jurisdictionDigit = 43;

export class DurableObjectId {
  readonly #hex: string;
  readonly #namespace: string;

  constructor(namespace: string, hex: string, readonly name: string | undefined) {
    this.#namespace = namespace;
    this.#hex = hex;
  }

  static namespaceOf(id: unknown): string | undefined {
    return typeof id === 'object' && id !== null && #namespace in id ? id.#namespace : undefined;
  }

  get jurisdiction(): string | undefined {
    return jurisdictions[Number(this.#hex[jurisdictionDigit])];
  }

  equals(other: DurableObjectId): boolean {
    return this.#hex === other.#hex;
  }

  toString(): string {
    return this.#hex;
  }
}
