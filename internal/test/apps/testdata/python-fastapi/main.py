"""FastAPI with a lifespan that needs the network, middleware, validation, streaming and background tasks."""
import asyncio
import contextlib
import os

import anyio
import httpx
from fastapi import BackgroundTasks, Depends, FastAPI, Request, UploadFile
from fastapi.responses import StreamingResponse
from pydantic import BaseModel, Field


@contextlib.asynccontextmanager
async def lifespan(app):
    async with httpx.AsyncClient(base_url=os.environ['MOCK'], timeout=60) as client:
        yield {'client': client, 'settings': (await client.get('/gzip')).json()}


app = FastAPI(lifespan=lifespan)


class Item(BaseModel):
    name: str
    count: int = Field(gt=0)


def session():
    yield 'session'


@app.middleware('http')
async def add_client(request, call_next):
    response = await call_next(request)
    response.headers['x-client'] = request.client.host
    return response


@app.post('/items/{shelf}')
def create(shelf: str, item: Item, request: Request, db=Depends(session)):
    return [shelf, item, db, request.state.settings, str(request.url), anyio.from_thread.run(request.json), asyncio.run(asyncio.sleep(0, 1))]


@app.post('/upload')
async def upload(file: UploadFile):
    return [file.filename, await file.read()]


@app.get('/relay')
async def relay(request: Request):
    async def lines():
        async with request.state.client.stream('POST', '/v1/chat/completions', json={'stream': True}) as response:
            async for line in response.aiter_lines():
                yield line + '\n'
    return StreamingResponse(lines(), media_type='text/event-stream')


@app.get('/background')
async def background(request: Request, tasks: BackgroundTasks):
    """The task can only finish after the client has received this response and requested /release."""
    async def run(client):
        while (await client.get('/note/released')).is_error:
            await asyncio.sleep(0.2)
        await client.put('/note/result', content='finished')
    tasks.add_task(run, request.state.client)


@app.get('/release')
async def release(request: Request):
    await request.state.client.put('/note/released', content='yes')
    return (await request.state.client.get('/note/result')).text


@app.get('/error')
def error():
    raise ValueError('broken')
