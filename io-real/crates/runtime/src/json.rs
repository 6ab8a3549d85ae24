//! JSON objects that take little code to build.
//!
//! `json!` expands to an allocation, a conversion and an insertion for each field. [`object!`](crate::object) expands to
//! a table that one function reads.

use serde::Serialize;
use serde_json::{Map, Value};

/// Like `json!`, for an object whose names are literals and whose values are Rust expressions.
#[macro_export]
macro_rules! object {
    ({ $($name:literal: $value:expr),* $(,)? }) => {{
        $crate::json::from_fields(&[$($name),*], &[$($crate::json::field(&$value)),*])
    }};
}

/// The value of a field, of any type.
pub trait Field {
    fn to_value(&self) -> Value;
}

impl<T: Serialize> Field for T {
    fn to_value(&self) -> Value {
        serde_json::to_value(self).expect("the value has a form in JSON")
    }
}

/// Unlike a cast, this works where the value's type has yet to be inferred.
pub fn field<T: Serialize>(value: &T) -> &dyn Field {
    value
}

pub fn from_fields(names: &[&str], values: &[&dyn Field]) -> Value {
    debug_assert_eq!(names.len(), values.len());
    object_of(names.iter().zip(values).map(|(name, value)| (*name, Field::to_value(*value))))
}

/// Like `collect`, which would add a copy of the sort to the binary.
pub fn object_of(fields: impl Iterator<Item = (impl Into<String>, impl Into<Value>)>) -> Value {
    let mut object = Map::new();
    for (name, value) in fields {
        object.insert(name.into(), value.into());
    }
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn an_object_equals_that_of_the_library() {
        let name = String::from("a");
        assert_eq!(
            object!({"name": name, "ids": vec![2, 1], "leader": None::<u16>, "lag": object!({"s": 0.5})}),
            json!({"name": "a", "ids": [2, 1], "leader": null, "lag": {"s": 0.5}})
        );
    }
}
