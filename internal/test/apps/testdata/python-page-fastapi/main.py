"""FastAPI with a lifespan that runs before the snapshot and leaves a task behind."""
import asyncio
import contextlib

from fastapi import FastAPI, Request
from pydantic import BaseModel


@contextlib.asynccontextmanager
async def lifespan(app):
    refresh = asyncio.create_task(asyncio.sleep(3600))
    yield {'price': 7}
    refresh.cancel()


app = FastAPI(lifespan=lifespan)


class Order(BaseModel):
    name: str
    count: int


@app.get('/')
def index() -> Order:
    return Order(name='tea', count=1)


@app.post('/orders')
def create(order: Order, request: Request):
    return {'order': order, 'total': order.count * request.state.price}
