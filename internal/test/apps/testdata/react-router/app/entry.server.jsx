import { ServerRouter } from 'react-router'
import { renderToReadableStream } from 'react-dom/server'
export default async (request, status, headers, context) => new Response(await renderToReadableStream(<ServerRouter context={context} url={request.url} />), { status, headers })
