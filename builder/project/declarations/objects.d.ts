declare namespace Perigee {
  /** The objects of one of this program's classes. */
  interface ObjectNamespace<Class> extends Omit<DurableObjectNamespace, 'get' | 'getByName' | 'jurisdiction'> {
    get(id: DurableObjectId, options?: { locationHint?: string }): ObjectStub<Class>;
    getByName(name: string, options?: { locationHint?: string }): ObjectStub<Class>;
    jurisdiction(name: 'eu' | 'fedramp'): ObjectNamespace<Class>;
  }

  type ObjectHandler = 'fetch' | 'alarm' | 'webSocketMessage' | 'webSocketClose' | 'webSocketError';

  /** The public members of a class, which are asynchronous for a caller. */
  type ObjectStub<Class> = Fetcher & { readonly id: DurableObjectId; readonly name?: string } & {
    [Name in Exclude<keyof Class, ObjectHandler | 'id' | 'name'>]: Class[Name] extends (...args: infer Args) => infer Result
      ? (...args: Args) => Promise<Awaited<Result>>
      : Promise<Awaited<Class[Name]>>;
  };
}
