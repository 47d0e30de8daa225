//! A small shop: GET /items, POST /items, and /echo, which streams the request body back.
use serde_json::{json, Value};
use wasi::exports::http::incoming_handler::Guest;
use wasi::http::types::{
    Fields, IncomingRequest, Method, OutgoingBody, OutgoingResponse, ResponseOutparam,
};

const ITEMS: [&str; 2] = ["lamp", "vase"];

struct Shop;
wasi::http::proxy::export!(Shop);

impl Guest for Shop {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let url = request.path_with_query().unwrap_or_default();
        match (request.method(), url.split('?').next().unwrap_or_default()) {
            (Method::Get, "/items") => {
                let items = ITEMS.iter().enumerate();
                answer(out, 200, items.map(|(i, name)| json!({"id": i + 1, "name": name})).collect())
            }
            (Method::Post, "/items") => add(&request, out),
            (_, "/echo") => {
                let kind = request.headers().get("content-type");
                let kind = kind.first().map_or(&b"text/plain"[..], |kind| kind);
                send(out, 200, &[("content-type", kind)], |write| read(&request, write))
            }
            (_, path) => answer(out, 404, json!({"error": format!("no {path} here")})),
        }
    }
}

/// Does not store the item, because each request starts with the original list.
fn add(request: &IncomingRequest, out: ResponseOutparam) {
    let mut text = Vec::new();
    read(request, &mut |part| text.extend_from_slice(part));
    match serde_json::from_slice::<Value>(&text) {
        Ok(item) if item["name"].is_string() => {
            let id = ITEMS.len() + 1;
            let location = format!("/items/{id}");
            let headers = [("content-type", &b"application/json"[..]), ("location", location.as_bytes())];
            let item = json!({"id": id, "name": item["name"]}).to_string();
            send(out, 201, &headers, |write| write(item.as_bytes()))
        }
        _ => answer(out, 400, json!({"error": "an item must have a name"})),
    }
}

/// Calls `each` for every chunk of the request body as it arrives.
fn read(request: &IncomingRequest, each: &mut dyn FnMut(&[u8])) {
    let body = request.consume().unwrap();
    let stream = body.stream().unwrap();
    while let Ok(part) = stream.blocking_read(65536) {
        each(&part);
    }
}

fn answer(out: ResponseOutparam, status: u16, value: Value) {
    let text = value.to_string();
    send(out, status, &[("content-type", b"application/json")], |write| write(text.as_bytes()))
}

/// Sends a response. `body` receives a callback for writing the response body.
fn send(out: ResponseOutparam, status: u16, headers: &[(&str, &[u8])], body: impl FnOnce(&mut dyn FnMut(&[u8]))) {
    let fields = Fields::new();
    for (name, value) in headers {
        fields.append(name, value).unwrap();
    }
    let response = OutgoingResponse::new(fields);
    response.set_status_code(status).unwrap();
    let outgoing = response.body().unwrap();
    ResponseOutparam::set(out, Ok(response));
    let stream = outgoing.write().unwrap();
    body(&mut |part| {
        for part in part.chunks(4096) {
            stream.blocking_write_and_flush(part).unwrap(); // one write is limited to 4096 bytes
        }
    });
    drop(stream);
    OutgoingBody::finish(outgoing, None).unwrap();
}
