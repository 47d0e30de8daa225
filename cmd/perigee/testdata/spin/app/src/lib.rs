//! A ledger in SQLite, and checks of Spin's interfaces. A failed check is the response.
use anyhow::{Result, bail, ensure};
use spin_sdk::http::{IntoResponse, Request};
use spin_sdk::key_value::{self, Store};
use spin_sdk::sqlite::{self, Connection, Value};
use spin_sdk::{http_service, variables};

spin_sdk::wit_bindgen::generate!({ world: "earlier", runtime_path: "spin_sdk::wit_bindgen::rt", generate_all });

#[http_service]
async fn handle(request: Request) -> impl IntoResponse {
    route(request).await.unwrap_or_else(|e| format!("failed: {e:?}"))
}

async fn route(request: Request) -> Result<String> {
    let headers = request.headers();
    match headers["spin-path-match-action"].to_str()? {
        "add" => add(&headers["spin-path-info"].to_str()?[1..]).await?,
        "list" => return list().await,
        "settings" => check_settings().await?,
        "keys" => check_keys().await?,
        "sql" => check_sql().await?,
        "large" => check_large_results().await?,
        "earlier" => check_earlier_versions()?,
        action => bail!("unknown action {action}"),
    }
    Ok("done".into())
}

/// Returns the first column of each row.
async fn query(db: &Connection, sql: &str) -> Result<Vec<Value>> {
    let rows = db.execute(sql, []).await?.collect().await?;
    Ok(rows.into_iter().map(|mut row| row.values.remove(0)).collect())
}

async fn add(item: &str) -> Result<()> {
    let db = Connection::open_default().await?;
    query(&db, "CREATE TABLE IF NOT EXISTS items (name TEXT UNIQUE)").await?;
    db.execute("INSERT OR IGNORE INTO items VALUES (?)", [Value::text(item)]).await?.result().await?;
    Ok(Store::open_default().await?.set("last", item).await?)
}

async fn list() -> Result<String> {
    let db = Connection::open_default().await?;
    let items = query(&db, "SELECT group_concat(name ORDER BY rowid) FROM items").await?;
    let last = Store::open_default().await?.get("last").await?.unwrap_or_default();
    Ok(format!("{items:?}, last {}", String::from_utf8(last)?))
}

async fn check_settings() -> Result<()> {
    ensure!(variables::get("authorization").await? == "Bearer hunter2");
    ensure!(matches!(variables::get("token").await, Err(variables::Error::Undefined(_))));
    ensure!(matches!(variables::get("No").await, Err(variables::Error::InvalidName(_))));
    ensure!(std::env::var("MODE")? == "test");
    ensure!(!std::env::vars().any(|(_, value)| value == "hunter2"));
    ensure!(std::fs::read_to_string("/etc/motd.txt")? == "Welcome");
    Ok(())
}

async fn check_keys() -> Result<()> {
    ensure!(matches!(Store::open("other").await, Err(key_value::Error::NoSuchStore)));

    let store = Store::open("user_data").await?;
    ensure!(store.get_keys().await.collect().await?.is_empty());
    for key in ["b/ü", "a", "c"] {
        store.set(key, [0, 255]).await?;
    }
    store.delete("c").await?;

    ensure!(store.exists("a").await? && !store.exists("c").await?);
    ensure!(store.get("c").await?.is_none());
    ensure!(matches!(store.get("").await, Err(key_value::Error::Other(_))));
    ensure!(store.get_keys().await.collect().await? == ["a", "b/ü"]);
    Ok(())
}

async fn check_sql() -> Result<()> {
    ensure!(matches!(Connection::open("other").await, Err(sqlite::Error::NoSuchDatabase)));

    let db = Connection::open_default().await?;
    let values = [Value::Integer(i64::MIN), Value::Real(1.0), Value::text("{\"text\":\0ü"), Value::Blob(vec![]), Value::Null];
    let rows = db.execute("SELECT ?, ?, ?, ?, ?", values.clone()).await?.collect().await?;
    ensure!(format!("{:?}", rows[0].values) == format!("{values:?}"));
    ensure!(matches!(db.execute("SELECT x", []).await?.result().await, Err(sqlite::Error::Io(e)) if e.contains("no such column")));
    ensure!(query(&db, "SELECT CAST(x'ff' AS TEXT)").await.is_err());

    query(&db, "CREATE TABLE t (n)").await?;
    query(&db, "INSERT INTO t VALUES (1), (2)").await?;
    query(&db, "SELECT n FROM t").await?;
    ensure!((db.changes().await, db.last_insert_rowid().await) == (2, 2));
    query(&db, "DELETE FROM t WHERE n = 3").await?;
    ensure!(db.changes().await == 0);

    // Dropping a connection rolls its transaction back and releases the lock.
    let abandoned = Connection::open_default().await?;
    query(&abandoned, "BEGIN").await?;
    query(&abandoned, "DELETE FROM t").await?;
    drop(abandoned);
    for sql in ["BEGIN", "INSERT INTO t VALUES (3)", "COMMIT"] {
        query(&db, sql).await?;
    }
    ensure!(query(&db, "SELECT n FROM t").await?.len() == 3);
    Ok(())
}

/// Exceeds the limits on connections, outbound requests and memory, unless finished statements stop counting.
async fn check_large_results() -> Result<()> {
    for _ in 0..1100 {
        Connection::open_default().await?.execute("SELECT zeroblob(100000)", []).await?;
    }

    let db = Connection::open_default().await?;
    let sql = "WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 20000) SELECT n FROM s";
    ensure!(query(&db, sql).await?.len() == 20000);
    Ok(())
}

/// Reads the data of the other checks.
fn check_earlier_versions() -> Result<()> {
    use fermyon::spin::{key_value, sqlite, variables};

    ensure!(variables::get("authorization")? == "Bearer hunter2");

    let store = key_value::Store::open("user_data")?;
    ensure!(store.get("a")? == Some(vec![0, 255]));
    ensure!(store.get_keys()? == ["a", "b/ü"]);

    let result = sqlite::Connection::open("default")?.execute("SELECT n FROM t WHERE n > ?", &[sqlite::Value::Integer(1)])?;
    ensure!(result.columns == ["n"] && result.rows.len() == 2);
    ensure!(matches!(result.rows[1].values[..], [sqlite::Value::Integer(3)]));

    let page = wasi::keyvalue::store::open("user_data")?.list_keys(Some(1))?;
    ensure!(page.keys == ["b/ü"] && page.cursor.is_none());
    ensure!(wasi::keyvalue::store::open("")?.list_keys(None)?.keys == ["last"]);
    Ok(())
}
