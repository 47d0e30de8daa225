/** The function's variables and secrets. The node generates this module when the function starts. */
declare module 'perigee:env' {
  const variables: Record<string, string>;
  export default variables;
}

declare module 'node:urlpattern' {
  export const URLPattern: unknown;
}

declare module '*/npm/webstreams.js' {
  const classes: Record<string, { prototype: object }>;
  export default classes;
}
