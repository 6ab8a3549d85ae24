//! The database, as ordered rows of JSON. `docs/internals/matrix.md` lists the tables.

use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::RefCell;
use core::fmt::{Debug, Display};
use core::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Ordered rows. A read sees all earlier writes.
///
/// The host makes the writes durable, together, before it carries out any later output or answers a transaction. If the
/// store fails, the host carries out nothing more.
pub trait Store: Debug {
    fn get(&self, key: &str) -> Option<String>;
    fn put(&self, key: &str, value: &str);
    fn delete(&self, key: &str);
    /// The first rows from `from` up to, but without, `to`; or the last, in descending order.
    fn scan(&self, from: &str, to: &str, is_descending: bool, limit: usize) -> Vec<(String, String)>;
}

#[derive(Debug)]
pub(crate) struct Tables {
    store: Rc<dyn Store>,
    /// The key of a row that could not be read.
    pub(crate) damaged: RefCell<Option<String>>,
}

impl Tables {
    pub(crate) fn new(store: Rc<dyn Store>) -> Self {
        Self { store, damaged: RefCell::default() }
    }

    pub(crate) fn table<T>(&self, name: impl Display) -> Table<'_, T> {
        Table { tables: self, name: format!("{name}"), row: PhantomData }
    }
}

/// A number as a key, which sorts as the number does.
pub(crate) fn ordered(number: u64) -> String {
    format!("{number:016x}")
}

/// The number at the end of a key.
pub(crate) fn number_of(key: &str) -> u64 {
    key.rsplit('/').next().and_then(|it| u64::from_str_radix(it, 16).ok()).unwrap_or(0)
}

/// The rows whose keys begin with a name and a slash.
pub(crate) struct Table<'a, T> {
    tables: &'a Tables,
    name: String,
    row: PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> Table<'_, T> {
    pub(crate) fn get(&self, key: &str) -> Option<T> {
        let key = self.key(key);
        self.parse(&key, &self.tables.store.get(&key)?)
    }

    pub(crate) fn put(&self, key: &str, row: &T) {
        self.tables.store.put(&self.key(key), &serde_json::to_string(row).expect("rows are plain data"));
    }

    pub(crate) fn delete(&self, key: &str) {
        self.tables.store.delete(&self.key(key));
    }

    /// The first rows from this key on.
    pub(crate) fn from(&self, key: &str, limit: usize) -> Vec<(String, T)> {
        self.scan(key, None, false, limit)
    }

    /// The first rows that follow this key.
    pub(crate) fn after(&self, key: &str, limit: usize) -> Vec<(String, T)> {
        let rows = self.from(key, limit + 1).into_iter();
        rows.filter(|it| it.0 != key).take(limit).collect()
    }

    pub(crate) fn first(&self) -> Option<(String, T)> {
        self.from("", 1).pop()
    }

    pub(crate) fn last(&self) -> Option<(String, T)> {
        self.scan("", None, true, 1).pop()
    }

    pub(crate) fn last_before(&self, key: &str) -> Option<(String, T)> {
        self.scan("", Some(key), true, 1).pop()
    }

    fn scan(&self, from: &str, to: Option<&str>, is_descending: bool, limit: usize) -> Vec<(String, T)> {
        // `0` follows `/`.
        let to = to.map_or_else(|| format!("{}0", self.name), |it| self.key(it));
        let rows = self.tables.store.scan(&self.key(from), &to, is_descending, limit);
        let row = |(key, value): (String, String)| {
            Some((key.get(self.name.len() + 1..)?.into(), self.parse(&key, &value)?))
        };
        rows.into_iter().filter_map(row).collect()
    }

    fn key(&self, key: &str) -> String {
        format!("{}/{key}", self.name)
    }

    fn parse(&self, key: &str, value: &str) -> Option<T> {
        serde_json::from_str(value).inspect_err(|_| *self.tables.damaged.borrow_mut() = Some(key.into())).ok()
    }
}
