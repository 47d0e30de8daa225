// Runs AWS Lambda handlers. The host converts between HTTP and Lambda's events (runtime/host/lambda).
//perigee:provides handler lambdaHandler
import { host } from '../host.ts';
import { logException } from '../runtime/console.ts';
import type { Handler } from '../runtime/dispatch.ts';
import { outliveClients } from '../runtime/disconnect.ts';
import { createResponse, splitHead } from './bytes.ts';
import { config, triggerOf, type LambdaRoute, type Target } from './config.ts';
import { adapters, type Program } from './entry.ts';

type Callback = (error?: unknown, result?: unknown) => void;
type LambdaHandler = (event: unknown, context: object, callback: Callback) => unknown;

/** lambda.Options in Go. */
interface Options {
  version?: string;
  gateway?: string;
  routeMethod?: string;
  routePath?: string;
  pathParameters?: Record<string, string>;
  queue?: string;
}

const maxTimeout = 900_000; // milliseconds, as on Lambda
const settings = config.lambda;
const notFound = () => Response.json({ message: 'Not Found' }, { status: 404 });

function exported(module: Program, name: string): LambdaHandler | undefined {
  const handler = module[name] ?? (module.default as Program | undefined)?.[name];
  return typeof handler === 'function' ? (handler as LambdaHandler) : undefined;
}

function required(module: Program, name: string, file = 'the program'): LambdaHandler {
  const handler = exported(module, name);
  if (!handler) throw new TypeError(`${file} does not export the Lambda handler "${name}"`);
  return handler;
}

/** Defines the variables that describe a Lambda function. Other programs must not get them, because packages detect Lambda by them. */
function defineVariables(): void {
  process.env.AWS_LAMBDA_FUNCTION_NAME ??= config.name;
  process.env.AWS_LAMBDA_FUNCTION_VERSION ??= '$LATEST';
  process.env.AWS_REGION ??= process.env.AWS_DEFAULT_REGION ?? 'us-east-1';
  process.env.AWS_DEFAULT_REGION ??= process.env.AWS_REGION;
  process.env.LAMBDA_TASK_ROOT ??= process.cwd();
  if (settings) process.env.AWS_LAMBDA_FUNCTION_MEMORY_SIZE ??= String(settings.memory);
}
if (settings?.handler || settings?.routes) defineVariables();

adapters.lambda = (program) => {
  const handler = exported(program, 'handler') ?? exported(program, 'lambdaHandler');
  if (handler) defineVariables();
  return handler && serveOne(handler);
};
if (settings?.handler) adapters.router = (program) => serveOne(required(program, settings.handler!));
if (settings?.routes) adapters.router = (program) => serveRoutes(program, settings.routes!);

function serveOne(handler: LambdaHandler): Handler {
  outliveClients();
  return (request) => {
    if (settings?.http !== 'off') return invoke(handler, request, { version: settings?.http, gateway: settings?.gateway });
    return request.headers.has('perigee-trigger') ? invoke(handler, request, {}) : notFound();
  };
}

/** Routes like API Gateway: literal segments win over {name} and then {name+}, and a named method wins over ANY. */
function serveRoutes(program: Program, routes: LambdaRoute[]): Handler {
  outliveClients();
  const handlerOf = (target: Target) => required(program[target.file] as Program, target.export, target.file);
  const segmentRank = (segment: string) => (segment === '$default' ? 5 : segment.endsWith('+}') ? 4 : segment.endsWith('}') ? 3 : 2);
  const rank = ({ path, method }: LambdaRoute) => path.split('/').map(segmentRank).join('') + Number(method === 'ANY');
  const table = routes.map((route) => ({ ...route, handler: handlerOf(route.target) })).sort((a, b) => (rank(a) < rank(b) ? -1 : 1));
  const triggers = new Map(config.triggers?.map((trigger) => [trigger, trigger.target && handlerOf(trigger.target)]));
  return (request) => {
    const triggered = triggers.get(triggerOf(request)!);
    if (triggered) return invoke(triggered, request, {});
    const { pathname } = new URL(request.url);
    for (const { method, path, version, gateway, handler } of table) {
      const pathParameters = (method === 'ANY' || method === request.method) && matchPath(path, pathname);
      if (pathParameters) return invoke(handler, request, { version, gateway, routeMethod: method, routePath: path, pathParameters });
    }
    return notFound();
  };
}

function matchPath(pattern: string, path: string): Record<string, string> | undefined {
  const parameters: Record<string, string> = {};
  if (pattern === '$default') return parameters;
  const segments = path.split('/').filter(Boolean);
  for (const part of pattern.split('/').filter(Boolean)) {
    const [, name, greedy] = /^\{(.+?)(\+?)\}$/.exec(part) ?? [];
    const value = segments.splice(0, greedy ? segments.length : 1).join('/');
    if (name ? !value : value !== part) return undefined;
    if (name) parameters[name] = value;
  }
  return segments.length ? undefined : parameters;
}

const maxPayload = 6 << 20; // bytes, as on Lambda

function invoke(handler: LambdaHandler, request: Request, options: Options): Promise<Response> {
  const response = callHandler(handler, request, options);
  return options.version !== '1.0' || options.gateway === 'http' || request.headers.has('perigee-trigger') ? response : response.catch(badGateway);
}

/** Responds to a failed handler as REST APIs and load balancers do. */
function badGateway(error: unknown): Response {
  logException(error);
  try {
    host('http.failed');
  } catch {
    // Other hosts lack this operation.
  }
  return Response.json({ message: 'Internal server error' }, { status: 502 });
}

async function callHandler(handler: LambdaHandler, request: Request, options: Options): Promise<Response> {
  const tooLarge = () => Response.json({ message: 'Request Entity Too Large' }, { status: 413 });
  const trigger = triggerOf(request);
  if (!trigger && Number(request.headers.get('content-length')) > maxPayload) return tooLarge();
  const body = await request.arrayBuffer();
  if (!trigger && body.byteLength > maxPayload) return tooLarge();
  const call = { ...options, function: config.name, queue: trigger?.name, method: request.method, url: request.url, headers: [...request.headers] };
  const event = JSON.parse(trigger?.input ?? host<string>('lambda.event', call, body));
  const isRestEvent = options.version === '1.0' && !options.gateway && !request.headers.has('perigee-trigger');
  if (isRestEvent) [event.headers, event.multiValueHeaders].forEach(addSpellings);
  const result = await new Promise((resolve, reject) => {
    const callback: Callback = (error, value) => (error === null || error === undefined ? resolve(value) : reject(error));
    const returned = handler(event, lambdaContext(request, callback), callback);
    // A handler that returns nothing finishes through its callback or its context, if it takes them.
    if (typeof (returned as PromiseLike<unknown> | undefined)?.then === 'function') (returned as PromiseLike<unknown>).then(resolve, reject);
    else if (handler.length < 2 || (handler.length === 2 && returned !== undefined)) resolve(returned);
  });
  if (result instanceof Response) return result; // from awslambda.streamifyResponse
  const [head, content] = splitHead<ResponseInit>(host('lambda.response', call, JSON.stringify(result) ?? 'null'));
  return createResponse(content, head);
}

/**
 * A REST API keeps the client's spelling, such as X-GitHub-Event, but the gateway knows only the canonical X-Github-Event.
 * The other spellings are properties that are not enumerable. A proxy would fail structuredClone or checks for a plain object.
 */
function addSpellings(headers: Record<string, unknown>): void {
  for (const name of Object.keys(headers)) {
    const lowerCase = name.toLowerCase();
    if (name === lowerCase) continue; // from HTTP/2 on, this is the client's spelling

    const inSource = settings?.headerSpellings?.filter((spelling) => spelling.toLowerCase() === lowerCase) ?? [];
    for (const spelling of [lowerCase, ...inSource]) {
      if (spelling in headers) continue;
      Object.defineProperty(headers, spelling, {
        configurable: true,
        get: () => headers[name],
        set(value: unknown) {
          Object.defineProperty(this, spelling, { value, configurable: true, enumerable: true, writable: true });
        },
      });
    }
  }
}

function lambdaContext(request: Request, done: Callback): object {
  const deadline = Date.now() + (settings?.timeout || maxTimeout);
  const region = request.headers.get('perigee-region');
  return {
    awsRequestId: request.headers.get('perigee-request-id'),
    functionName: config.name,
    functionVersion: '$LATEST',
    invokedFunctionArn: `arn:aws:lambda:${region}:000000000000:function:${config.name}`,
    memoryLimitInMB: String(settings?.memory),
    logGroupName: `/aws/lambda/${config.name}`,
    logStreamName: region,
    callbackWaitsForEmptyEventLoop: true,
    getRemainingTimeInMillis: () => Math.max(0, deadline - Date.now()),
    done,
    succeed: (result: unknown) => done(null, result),
    fail: (error: unknown) => done(error ?? new Error('the handler called context.fail')),
  };
}
