//! Calls each function of wasi:keyvalue and answers with what they returned, a line for each step.
use crate::exports::wasi::http::incoming_handler::Guest;
use crate::wasi::http::types::{Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam};
use crate::wasi::keyvalue::atomics::{increment, swap, Cas, CasError};
use crate::wasi::keyvalue::batch::{delete_many, get_many, set_many};
use crate::wasi::keyvalue::store::{open, Error};

wit_bindgen::generate!({ world: "stateful", path: "../../../../examples/wit", generate_all });

struct Steps;
export!(Steps);

impl Guest for Steps {
    fn handle(_: IncomingRequest, out: ResponseOutparam) {
        let text = steps().unwrap_or_else(|e| format!("{e:?}\n"));
        let response = OutgoingResponse::new(Fields::new());
        let body = response.body().unwrap();
        ResponseOutparam::set(out, Ok(response));
        let stream = body.write().unwrap();
        stream.blocking_write_and_flush(text.as_bytes()).unwrap();
        drop(stream);
        OutgoingBody::finish(body, None).unwrap();
    }
}

fn steps() -> Result<String, Error> {
    let mut out = String::new();
    macro_rules! say { ($($a:tt)*) => { out += &format!("{}\n", format!($($a)*)) } }

    say!("open {:?} {:?}", open("nothing").err(), open("no/thing ").err());
    let cart = open("cart")?;
    delete_many(&cart, &cart.list_keys(None)?.keys)?; // of the request before
    say!("get {:?}", cart.get("a")?);
    cart.set("a", b"1")?;
    cart.set("Grüße / *?x=%zz", b"")?;
    say!("get {:?} {:?}", cart.get("a")?, cart.get("Grüße / *?x=%zz")?);
    say!("exists {} {}", cart.exists("a")?, cart.exists("b")?);
    say!("keys {:?} {:?}", cart.list_keys(None)?, cart.list_keys(Some("x")).err());
    say!("empty {:?}", cart.get("").err());
    say!("increment {} {} {:?}", increment(&cart, "n", 5)?, increment(&cart, "n", -7)?, increment(&cart, "Grüße / *?x=%zz", 1).err());

    let old = Cas::new(&cart, "a")?;
    cart.set("a", b"2")?;
    match swap(old, b"3") {
        Err(CasError::CasFailed(new)) => say!("swap {:?} {}", new.current()?, swap(new, b"3").is_ok()),
        other => say!("swap {}", other.is_ok()),
    }
    say!("new {} {:?}", swap(Cas::new(&cart, "b")?, b"4").is_ok(), cart.get("b")?);

    let pairs: Vec<_> = (0..40).map(|i| (format!("many/{i}"), vec![i as u8; i])).collect();
    set_many(&cart, &pairs)?;
    let keys: Vec<_> = (0..41).map(|i| format!("many/{i}")).collect();
    let found = get_many(&cart, &keys)?;
    say!("many {} {:?}", found.iter().zip(&pairs).all(|(a, b)| a.as_ref() == Some(b)), found[40]);
    delete_many(&cart, &keys)?;
    cart.delete("n")?;
    cart.delete("n")?;
    say!("left {:?}", cart.list_keys(None)?.keys);
    Ok(out)
}
