import variables from 'perigee:env';

/** The second argument of a handler: variables, secrets and bindings. */
export type Env = Record<string, unknown>;

export const env: Env = { ...variables };
