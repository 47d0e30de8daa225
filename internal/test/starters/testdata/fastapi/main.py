import html
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import Depends, FastAPI, Form
from fastapi.responses import HTMLResponse, RedirectResponse
from sqlmodel import Field, Session, SQLModel, create_engine, select

FILE = 'guests.db'
engine = create_engine(f'sqlite:///{FILE}', connect_args={'check_same_thread': False})


class Guest(SQLModel, table=True):
    id: int | None = Field(default=None, primary_key=True)
    name: str


@asynccontextmanager
async def create_tables(_app):
    SQLModel.metadata.create_all(engine)
    yield


def open_session():
    with Session(engine) as session:
        yield session


app = FastAPI(lifespan=create_tables)
Database = Annotated[Session, Depends(open_session)]


@app.get('/guests', response_class=HTMLResponse)
def show(db: Database):
    names = html.escape(', '.join(db.exec(select(Guest.name).order_by(Guest.id))))
    return f'<!doctype html><h1>First edition</h1><form method="post"><input name="name"></form><output>{names}</output>'


@app.post('/guests')
def sign(name: Annotated[str, Form()], db: Database):
    db.add(Guest(name=name))
    db.commit()
    return RedirectResponse('/guests', 303)
