// A Workers AI binding for text generation and embeddings, on an HTTP API in OpenAI's format. Copy this file into your project.
//
//   AI_URL              the API's base URL, which usually ends in /v1
//   AI_KEY              its key, if it needs one; set it as a secret
//   AI_MODEL            replaces the model that the app names for text generation
//   AI_EMBEDDING_MODEL  does the same for embeddings
import { env } from 'cloudflare:workers';

interface Inputs {
  prompt?: string;
  messages?: object[];
  text?: string | string[];
  stream?: boolean;
  tools?: object[];
  response_format?: { type: string; json_schema?: object };
  [option: string]: unknown;
}

interface Message {
  content?: string | null;
  tool_calls?: { function: { name: string; arguments: string } }[];
}

interface Completion {
  choices: { message: Message; delta?: Message }[];
  usage?: object;
  error?: unknown;
}

interface Options {
  signal?: AbortSignal;
  returnRawResponse?: boolean;
}

const settings = env as unknown as Record<string, string | undefined>;

// The inputs do not show a model's task: a prompt may ask for a picture, and a text for a translation.
const embeddingModel = /embed|bge-(?!reranker)/i;
const mediaModel = /diffusion|flux|dreamshaper|leonardo|tts|llava/i;

export default {
  async run(model: string, inputs: Inputs, { signal, returnRawResponse }: Options = {}): Promise<unknown> {
    const isChat = (inputs.messages ?? inputs.prompt) !== undefined && !inputs.image && !mediaModel.test(model);
    if (!isChat && !embeddingModel.test(model)) throw new Error(`ai-binding.ts supports only text generation and embeddings: add the task of ${model} to it`);

    const result = await (isChat ? generate : embed)(model, inputs, signal);
    if (!returnRawResponse) return result;
    return result instanceof ReadableStream ? new Response(result, { headers: { 'content-type': 'text/event-stream' } }) : Response.json(result);
  },
};

async function generate(model: string, { prompt, messages, tools, response_format: format, ...options }: Inputs, signal?: AbortSignal): Promise<object> {
  const hasBareSchema = format?.json_schema && !('schema' in format.json_schema);
  const response = await post('/chat/completions', signal, {
    ...options,
    model: settings.AI_MODEL ?? model,
    messages: messages ?? [{ role: 'user', content: prompt }],
    tools: tools?.map((tool) => ('function' in tool ? tool : { type: 'function', function: tool })),
    response_format: hasBareSchema ? { type: format.type, json_schema: { name: 'response', schema: format.json_schema } } : format,
  });
  if (options.stream) return response.body!.pipeThrough(translateEvents());

  // Apps read either choices or response, depending on the model that they were written for.
  const completion = (await response.json()) as Completion;
  const { content, tool_calls: calls = [] } = completion.choices[0].message;
  return {
    ...completion,
    response: content && format?.type === 'json_schema' ? JSON.parse(content) : content,
    tool_calls: calls?.map((call) => ({ ...call, name: call.function.name, arguments: JSON.parse(call.function.arguments || '{}') })),
  };
}

/** Converts server-sent events to those of Workers AI. A chunk may end within a line or a character. */
function translateEvents(): TransformStream<Uint8Array, Uint8Array> {
  const decoder = new TextDecoder();
  const encoder = new TextEncoder();
  let partialLine = '';

  return new TransformStream({
    transform(chunk, output) {
      const lines = (partialLine + decoder.decode(chunk, { stream: true })).split('\n');
      partialLine = lines.pop()!;
      for (const line of lines) {
        if (line.startsWith('data:')) output.enqueue(encoder.encode(`data: ${translateEvent(line.slice(5).trim())}\n\n`));
      }
    },
  });
}

function translateEvent(data: string): string {
  if (data === '[DONE]') return data;

  const { choices, usage, error } = JSON.parse(data) as Completion;
  if (error) throw new Error(`the AI API failed during its response: ${JSON.stringify(error)}`);
  const delta = choices[0]?.delta;
  return JSON.stringify({ response: delta?.content ?? '', tool_calls: delta?.tool_calls, usage });
}

async function embed(model: string, { text }: Inputs, signal?: AbortSignal): Promise<object> {
  const response = await post('/embeddings', signal, { model: settings.AI_EMBEDDING_MODEL ?? model, input: [text].flat() });
  const { data } = (await response.json()) as { data: { index: number; embedding: number[] }[] };
  const vectors = data.sort((a, b) => a.index - b.index).map((item) => item.embedding);
  return { shape: [vectors.length, vectors[0]?.length ?? 0], data: vectors };
}

async function post(path: string, signal: AbortSignal | undefined, body: object): Promise<Response> {
  if (!settings.AI_URL) throw new Error('the variable AI_URL is not set');

  const headers = new Headers({ 'content-type': 'application/json' });
  if (settings.AI_KEY) headers.set('authorization', `Bearer ${settings.AI_KEY}`);

  const response = await fetch(settings.AI_URL.replace(/\/$/, '') + path, { method: 'POST', headers, body: JSON.stringify(body), signal });
  if (!response.ok) throw new Error(`the AI API answered ${response.status}: ${await response.text()}`);
  return response;
}
