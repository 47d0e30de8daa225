// The header that describes a request of a service binding. Deployed programs call each other, so it may only be extended.
import type { Binding } from './config.ts';

/** Holds a ServiceCall in a request, and the outcome in a response. Gateways strip it from client requests. */
export const serviceHeader = 'x-perigee-service';

export interface ServiceCall {
  entrypoint?: string;
  props?: Record<string, unknown>;
  /** For fetch(): the origin of the URL that the caller used. */
  origin?: string;
  /** For fetch(): the headers for which isAddressHeader is true. */
  addresses?: [string, string][];
  cf?: unknown;
  /** For fetch(): the response should describe an exception in this header. */
  rejects?: boolean;
  /** For RPC (service-session.ts). */
  session?: boolean;
  /** For RPC that passes only data (service-data.ts): the method or property. */
  member?: string;
}

export const encodeHeader = (value: unknown): string => encodeURIComponent(JSON.stringify(value));
export const decodeHeader = (text: string): unknown => JSON.parse(decodeURIComponent(text));

/** Completes call with the binding's part. */
export function describeCall(binding: Binding, call: ServiceCall): string {
  call.entrypoint = binding.entrypoint;
  call.props = binding.props;
  return encodeHeader(call);
}

const addressHeaders = ['host', 'forwarded', 'x-real-ip', 'x-client-ip', 'x-cluster-client-ip', 'true-client-ip'];

/** Gateways remove or replace these. They are the only such headers that a caller can set, so Perigee-* cannot be forged. */
export const isAddressHeader = (name: string): boolean => name.startsWith('x-forwarded-') || addressHeaders.includes(name);
