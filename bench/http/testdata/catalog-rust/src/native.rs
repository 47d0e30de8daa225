//! The catalog on hyper, with the system's SQLite. The argument is a script that fills the database.
use catalog::{Item, QUERY};
use hyper::{body::Incoming, server::conn::http1, service::service_fn, Request, Response};
use hyper_util::rt::TokioIo;
use rusqlite::Connection;
use std::{env, error::Error, fs};

thread_local! {
    static DATABASE: Connection = Connection::open("catalog.db").unwrap();
}

fn main() -> Result<(), Box<dyn Error>> {
    let script = fs::read_to_string(env::args().nth(1).ok_or("usage: catalog-server SCRIPT")?)?;
    DATABASE.with(|database| database.execute_batch(&script))?;

    tokio::runtime::Builder::new_multi_thread().enable_io().build()?.block_on(async {
        let listener = tokio::net::TcpListener::bind((env::var("HOST")?, env::var("PORT")?.parse()?)).await?;
        loop {
            let (socket, _) = listener.accept().await?;
            socket.set_nodelay(true)?;
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service_fn(handle)));
        }
    })
}

async fn handle(request: Request<Incoming>) -> hyper::http::Result<Response<String>> {
    let reply = match request.uri().path() {
        "/sql" => catalog::page(&DATABASE.with(query).unwrap()),
        path => catalog::route(path),
    };
    Response::builder().header("content-type", reply.content_type).body(reply.body)
}

fn query(database: &Connection) -> rusqlite::Result<Vec<Item>> {
    database
        .prepare(QUERY)?
        .query_map([1], |row| Ok(Item { id: row.get(0)?, name: row.get(1)?, cents: row.get(2)? }))?
        .collect()
}
