//! Notes with full-text search, on axum, tokio and SQLite. Nothing here is specific to Quorate.
//!
//! | request | effect |
//! | --- | --- |
//! | `POST /notes` | stores the body, and returns the note |
//! | `GET /notes` | lists the newest 100 notes |
//! | `GET /notes/ID`, `DELETE /notes/ID` | reads or deletes a note |
//! | `GET /search/PHRASE` | lists the best 100 matches |

#[cfg(target_os = "wasi")]
mod fcntl;

use std::sync::{Arc, Mutex};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use rusqlite::{Connection, Params, Row};
use serde_json::{Value, json};

const SCHEMA: &str = "
    PRAGMA temp_store = MEMORY;
    CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY AUTOINCREMENT, text, created DEFAULT CURRENT_TIMESTAMP);
    CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5(text, content = notes, content_rowid = id);
    CREATE TRIGGER IF NOT EXISTS added AFTER INSERT ON notes
        BEGIN INSERT INTO words (rowid, text) VALUES (new.id, new.text); END;
    CREATE TRIGGER IF NOT EXISTS deleted AFTER DELETE ON notes
        BEGIN INSERT INTO words (words, rowid, text) VALUES ('delete', old.id, old.text); END;";

type Database = State<Arc<Mutex<Connection>>>;
type Reply<T> = Result<Json<T>, (StatusCode, String)>;

fn note(row: &Row<'_>) -> rusqlite::Result<Value> {
    let (id, text, created): (i64, String, String) = row.try_into()?;
    Ok(json!({ "id": id, "text": text, "created": created }))
}

fn all(database: &Database, sql: &str, parameters: impl Params) -> Reply<Vec<Value>> {
    let database = database.lock().expect("no handler panics");
    let notes =
        database.prepare_cached(sql).and_then(|mut it| it.query_map(parameters, note)?.collect());
    notes.map(Json).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")))
}

fn one(database: &Database, sql: &str, parameters: impl Params) -> Reply<Value> {
    all(database, sql, parameters)?
        .pop()
        .map(Json)
        .ok_or((StatusCode::NOT_FOUND, "no such note\n".into()))
}

async fn create(database: Database, text: String) -> Reply<Value> {
    one(&database, "INSERT INTO notes (text) VALUES (?) RETURNING *", [text])
}

async fn list(database: Database) -> Reply<Vec<Value>> {
    all(&database, "SELECT * FROM notes ORDER BY id DESC LIMIT 100", [])
}

async fn read(database: Database, Path(id): Path<i64>) -> Reply<Value> {
    one(&database, "SELECT * FROM notes WHERE id = ?", [id])
}

async fn delete(database: Database, Path(id): Path<i64>) -> Reply<Value> {
    one(&database, "DELETE FROM notes WHERE id = ? RETURNING *", [id])
}

async fn search(database: Database, Path(phrase): Path<String>) -> Reply<Vec<Value>> {
    let sql = "SELECT notes.* FROM words(?) JOIN notes ON id = words.rowid ORDER BY rank LIMIT 100";
    all(&database, sql, [format!("\"{}\"", phrase.replace('"', "\"\""))])
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // One process uses the file. A lock file would outlive a crash, and block the restart.
    let database = Connection::open("file:notes.db?vfs=unix-none")?;
    database.execute_batch(SCHEMA)?;
    let routes = Router::new()
        .route("/notes", get(list).post(create))
        .route("/notes/{id}", get(read).delete(delete))
        .route("/search/{phrase}", get(search))
        .with_state(Arc::new(Mutex::new(database)));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:4100").await?;
        Ok(axum::serve(listener, routes).await?)
    })
}
