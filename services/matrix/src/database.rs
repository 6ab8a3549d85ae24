//! The bridge's store in SQLite.
//!
//! Invariant: one process has the file, and after a failed read or write nothing more is committed.

use std::cell::RefCell;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::{Connection, ErrorCode, OptionalExtension as _, Params};
use serde_json::json;
use tigerchat_matrix_core::{Code, Names, Store};
use tigerchat_service::{Error, Result, setup};

const FILE_NAME: &str = "matrix.db";
const FORMAT: u32 = 1;
const OWNER_ROW: &str = "bridge/owner";

#[derive(Debug)]
pub(crate) struct Database {
    connection: Connection,
    path: PathBuf,
    failure: RefCell<Option<Error>>,
}

fn failed(path: &Path, error: &rusqlite::Error) -> Error {
    let failure = match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy) => Code::DatabaseInUse.failure("another bridge is running on it"),
        _ => Code::DatabaseFailed.failure(error),
    };
    crate::error(failure).at(path.display())
}

impl Database {
    pub(crate) fn open(folder: &Path) -> Result<Self> {
        setup::create_folder(folder)?;
        let path = folder.join(FILE_NAME);
        let (connection, format) = Self::connect(&path).map_err(|error| failed(&path, &error))?;
        let this = Self { connection, path, failure: RefCell::default() };
        if format > FORMAT {
            return Err(this.error(
                Code::DatabaseForeign,
                format_args!("it has the format {format}, of a later release"),
            ));
        }
        let schema =
            "CREATE TABLE IF NOT EXISTS rows (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID";
        this.note(this.connection.execute_batch(&format!("{schema}; PRAGMA user_version = {FORMAT}")));
        this.commit()?;
        Ok(this)
    }

    fn connect(path: &Path) -> rusqlite::Result<(Connection, u32)> {
        let connection = Connection::open(path)?;
        connection.busy_timeout(Duration::ZERO)?;
        connection.execute_batch(
            "PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
             PRAGMA secure_delete = ON; BEGIN EXCLUSIVE",
        )?;
        let format = connection.query_row("PRAGMA user_version", [], |row| row.get(0))?;
        Ok((connection, format))
    }

    /// Under other names the bridge would take its own ghosts for Matrix users, and under another tenant its rooms for deleted.
    pub(crate) fn claim(&self, tenant: &str, names: &Names) -> Result<()> {
        let owner =
            json!({"tenant": tenant, "server_name": names.server, "prefix": names.prefix}).to_string();
        let has_links = !self.scan("links/", "links0", false, 1).is_empty();
        match self.get(OWNER_ROW) {
            Some(found) if found != owner && has_links => Err(self.error(
                Code::DatabaseForeign,
                format_args!("its links were made with {found}: use these settings"),
            )),
            _ => {
                self.put(OWNER_ROW, &owner);
                self.commit()
            }
        }
    }

    pub(crate) fn error(&self, code: Code, cause: impl Display) -> Error {
        crate::error(code.failure(cause)).at(self.path.display())
    }

    pub(crate) fn commit(&self) -> Result<()> {
        if self.failure.borrow().is_none() && !self.connection.is_autocommit() {
            self.note(self.connection.execute_batch("COMMIT"));
        }
        self.failure.borrow().clone().map_or(Ok(()), Err)
    }

    fn note<T>(&self, result: rusqlite::Result<T>) -> Option<T> {
        result
            .inspect_err(|error| {
                _ = self.failure.borrow_mut().get_or_insert_with(|| failed(&self.path, error));
            })
            .ok()
    }

    fn write(&self, statement: &str, parameters: impl Params) {
        if self.connection.is_autocommit() {
            self.note(self.connection.execute_batch("BEGIN"));
        }
        if self.failure.borrow().is_none() {
            self.note(self.connection.prepare_cached(statement).and_then(|mut it| it.execute(parameters)));
        }
    }
}

impl Store for Database {
    fn get(&self, key: &str) -> Option<String> {
        let query = self.connection.prepare_cached("SELECT value FROM rows WHERE key = ?");
        self.note(query.and_then(|mut it| it.query_row([key], |row| row.get(0)).optional()))?
    }

    fn put(&self, key: &str, value: &str) {
        self.write("INSERT OR REPLACE INTO rows VALUES (?, ?)", [key, value]);
    }

    fn delete(&self, key: &str) {
        self.write("DELETE FROM rows WHERE key = ?", [key]);
    }

    fn scan(&self, from: &str, to: &str, is_descending: bool, limit: usize) -> Vec<(String, String)> {
        let order = if is_descending { "DESC" } else { "ASC" };
        let query = format!("SELECT key, value FROM rows WHERE key >= ? AND key < ? ORDER BY key {order}");
        let rows = self.connection.prepare_cached(&query).and_then(|mut it| {
            it.query_map([from, to], |row| Ok((row.get(0)?, row.get(1)?)))?.take(limit).collect()
        });
        self.note(rows).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use tigerchat_matrix_core::{Bridge, Timing};

    use super::*;

    fn names(prefix: &str) -> Names {
        Names { server: "example.org".into(), prefix: prefix.into() }
    }

    fn code<T: std::fmt::Debug>(result: Result<T>) -> u32 {
        result.unwrap_err().code
    }

    #[test]
    fn only_committed_rows_survive_and_one_process_has_them() {
        let folder = tempfile::tempdir().unwrap();
        let database = Database::open(folder.path()).unwrap();
        ["a/1", "a/2", "a0"].iter().for_each(|key| database.put(key, "1"));
        database.commit().unwrap();
        database.delete("a/1");
        assert_eq!(code(Database::open(folder.path())), Code::DatabaseInUse as u32);
        drop(database);
        let rows = Database::open(folder.path()).unwrap().scan("a/", "a0", true, 9);
        assert_eq!(Vec::from_iter(rows.iter().map(|it| &*it.0)), ["a/2", "a/1"]);
    }

    #[test]
    fn a_file_of_another_kind_or_of_a_later_release_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        Connection::open(folder.path().join(FILE_NAME))
            .unwrap()
            .execute_batch("PRAGMA user_version = 2")
            .unwrap();
        assert_eq!(code(Database::open(folder.path())), Code::DatabaseForeign as u32);
        std::fs::write(folder.path().join(FILE_NAME), "text ".repeat(1000)).unwrap();
        assert_eq!(code(Database::open(folder.path())), Code::DatabaseFailed as u32);
    }

    #[test]
    fn the_golden_file_has_its_links_and_belongs_to_its_names() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE_NAME), include_bytes!("../golden/matrix-1.db")).unwrap();
        let database = Rc::new(Database::open(folder.path()).unwrap());
        assert_eq!(code(database.claim("default", &names("other"))), Code::DatabaseForeign as u32);
        database.claim("default", &names("tc")).unwrap();
        let bridge = Bridge::new(names("tc"), Timing::default(), database, 0);
        let links = Vec::from_iter(bridge.links(0).into_iter().map(|it| (it.address, it.private)));
        assert_eq!(links, [("#tc_team:example.org".into(), true), ("#lobby:example.org".into(), false)]);
        assert_eq!(bridge.damaged_row(), None);
    }
}
