//! The catalog as a component for WASI 0.3.
use wasip3::http::client;
use wasip3::http::types::{ErrorCode, Fields, Method, Request, Response, Scheme};
use wasip3::wit_bindgen::{spawn, StreamReader};
use wasip3::{wit_future, wit_stream};

struct Catalog;
wasip3::http::service::export!(Catalog);

impl wasip3::exports::http::handler::Guest for Catalog {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let reply = match request.get_path_with_query().unwrap().as_str() {
            "/sql" => crate::page(&query().await?),
            path => crate::route(path),
        };

        let headers = Fields::new();
        headers.append("content-type", reply.content_type.as_bytes()).unwrap();
        let (_, no_trailers) = wit_future::new(|| Ok(None));
        Ok(Response::new(headers, Some(stream_of(reply.body.into_bytes())), no_trailers).0)
    }
}

async fn query() -> Result<Vec<crate::Item>, ErrorCode> {
    let (_, no_trailers) = wit_future::new(|| Ok(None));
    let (request, _sent) = Request::new(Fields::new(), Some(stream_of(crate::encode_query())), no_trailers, None);
    request.set_method(&Method::Post).unwrap();
    request.set_scheme(Some(&Scheme::Http)).unwrap();
    request.set_authority(Some("main.sql.internal")).unwrap();
    request.set_path_with_query(Some("/run")).unwrap();
    let response = client::send(request).await?;

    let (_, no_error) = wit_future::new(|| Ok(()));
    let (body, _trailers) = Response::consume_body(response, no_error);
    Ok(crate::decode_rows(&body.collect().await))
}

fn stream_of(data: Vec<u8>) -> StreamReader<u8> {
    let (mut writer, reader) = wit_stream::new();
    spawn(async move {
        writer.write_all(data).await;
    });
    reader
}
