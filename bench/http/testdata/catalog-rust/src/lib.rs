//! The routes of the catalog, which the builds for WASI 0.2, WASI 0.3 and the native server share.
use serde_json::{json, Value};
use std::fmt::Write;

#[cfg(feature = "p2")]
mod p2;
#[cfg(feature = "p3")]
mod p3;

/// The query of the route /sql. It returns 50 rows.
pub const QUERY: &str = "SELECT id, name, cents FROM items WHERE shelf = ?";

pub struct Item {
    pub id: i64,
    pub name: String,
    pub cents: i64,
}

pub struct Reply {
    pub content_type: &'static str,
    pub body: String,
}

/// Serves the routes that need no database.
pub fn route(path: &str) -> Reply {
    match path {
        "/api" => api(&generate(20)),
        "/page" => page(&generate(500)),
        _ => Reply { content_type: "text/plain", body: "hello\n".into() },
    }
}

fn generate(count: i64) -> Vec<Item> {
    (0..count).map(|id| Item { id, name: format!("item {id}"), cents: 37 * id }).collect()
}

fn api(items: &[Item]) -> Reply {
    let list: Value = items
        .iter()
        .map(|item| json!({"id": item.id, "name": item.name, "price": item.cents as f64 / 100.0}))
        .collect();
    Reply { content_type: "application/json", body: list.to_string() }
}

pub fn page(items: &[Item]) -> Reply {
    let mut body = String::from("<table>");
    for Item { id, name, cents } in items {
        let name = name.replace('&', "&amp;").replace('<', "&lt;");
        let price = *cents as f64 / 100.0;
        write!(body, r#"<tr><td>{id}</td><td><a href="/item/{id}">{name}</a></td><td>{price:.2}</td></tr>"#).unwrap();
    }
    Reply { content_type: "text/html", body: body + "</table>" }
}

/// Returns the body of a request for QUERY to Perigee's SQL API.
pub fn encode_query() -> Vec<u8> {
    json!({"statements": [{"sql": QUERY, "params": [1]}]}).to_string().into_bytes()
}

/// Parses the response to encode_query.
pub fn decode_rows(response: &[u8]) -> Vec<Item> {
    let mut response: Value = serde_json::from_slice(response).unwrap();
    let rows: Vec<(i64, String, i64)> = serde_json::from_value(response["results"][0]["rows"].take()).unwrap();
    rows.into_iter().map(|(id, name, cents)| Item { id, name, cents }).collect()
}
