//! The catalog as a component for WASI 0.2.
use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    Fields, IncomingRequest, Method, OutgoingBody, OutgoingRequest, OutgoingResponse, ResponseOutparam, Scheme,
};

struct Catalog;
wasip2::http::proxy::export!(Catalog);

impl wasip2::exports::http::incoming_handler::Guest for Catalog {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let reply = match request.path_with_query().unwrap().as_str() {
            "/sql" => crate::page(&query()),
            path => crate::route(path),
        };

        let headers = Fields::new();
        headers.append("content-type", reply.content_type.as_bytes()).unwrap();
        let response = OutgoingResponse::new(headers);
        let body = response.body().unwrap();
        ResponseOutparam::set(out, Ok(response));
        send(body, reply.body.as_bytes());
    }
}

fn query() -> Vec<crate::Item> {
    let request = OutgoingRequest::new(Fields::new());
    request.set_method(&Method::Post).unwrap();
    request.set_scheme(Some(&Scheme::Http)).unwrap();
    request.set_authority(Some("main.sql.internal")).unwrap();
    request.set_path_with_query(Some("/run")).unwrap();
    let body = request.body().unwrap();
    let pending = outgoing_handler::handle(request, None).unwrap();
    send(body, &crate::encode_query());

    pending.subscribe().block();
    let response = pending.get().unwrap().unwrap().unwrap();
    let body = response.consume().unwrap();
    let stream = body.stream().unwrap();
    let mut text = Vec::new();
    while let Ok(part) = stream.blocking_read(65536) {
        text.extend(part);
    }
    crate::decode_rows(&text)
}

/// Writes as much at once as the host allows. Flushing each 4,096 bytes would put wasmtime at a disadvantage.
fn send(body: OutgoingBody, mut data: &[u8]) {
    let stream = body.write().unwrap();
    while !data.is_empty() {
        let room = stream.check_write().unwrap() as usize;
        if room == 0 {
            stream.subscribe().block();
            continue;
        }
        let (part, rest) = data.split_at(room.min(data.len()));
        stream.write(part).unwrap();
        data = rest;
    }
    drop(stream);
    OutgoingBody::finish(body, None).unwrap();
}
