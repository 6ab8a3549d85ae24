//! The JSON form of an [`Action`]: one object with its fields, and its name under `command`.
//!
//! This is the form of `#[serde(tag = "command")]`. That attribute generates a decoder from every type of value for each
//! action, which takes over 100 KB. Here the name is read first, and the fields are decoded only from an object.

use serde::de::value::{EnumAccessDeserializer, StringDeserializer};
use serde::de::{self, DeserializeSeed, EnumAccess, Unexpected, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::{Error, Map, Value};

use super::statement::Action;

const TAG: &str = "command";

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to_object(self).map_err(<S::Error as ser::Error>::custom)?.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Action {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from_object(Map::deserialize(from)?).map_err(de::Error::custom)
    }
}

fn to_object(action: &Action) -> Result<Value, Error> {
    // The derived function gives `{name: fields}`, or only the name of an action without fields.
    let (name, mut object) = match Action::serialize(action, serde_json::value::Serializer)? {
        Value::Object(variant) => variant.into_iter().next().expect("a variant has a name"),
        name => (String::deserialize(name)?, Value::Object(Map::new())),
    };
    object[TAG] = name.into();
    Ok(object)
}

fn from_object(mut fields: Map<String, Value>) -> Result<Action, Error> {
    let Some(name) = fields.remove(TAG) else { return Err(de::Error::missing_field(TAG)) };
    let name = String::deserialize(name)?;
    Action::deserialize(EnumAccessDeserializer::new(Variant { name, fields: Fields(fields) }))
}

struct Variant {
    name: String,
    fields: Fields,
}

struct Fields(Map<String, Value>);

impl<'de> EnumAccess<'de> for Variant {
    type Error = Error;
    type Variant = Fields;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Fields), Error> {
        Ok((seed.deserialize(StringDeserializer::<Error>::new(self.name))?, self.fields))
    }
}

impl<'de> VariantAccess<'de> for Fields {
    type Error = Error;

    /// An action without fields ignores any that are given, as in all releases.
    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.0)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        Err(de::Error::invalid_type(Unexpected::Map, &visitor))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// An action of each shape, in the form that signatures and stored logs have.
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "command", rename_all = "kebab-case", deny_unknown_fields)]
    enum Tagged {
        Undrain,
        Drain {
            over_ms: u64,
            force: bool,
        },
        TransferLeader {
            to: Option<u16>,
        },
        BackupDirectory {
            name: String,
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            without: Vec<u32>,
        },
        RegionAdd {
            region: String,
            active: String,
            nodes: Vec<Self>,
        },
    }

    fn reencoded<T: Serialize + de::DeserializeOwned>(given: &Value) -> Result<Value, String> {
        from_value(given.clone()).map(|action: T| json!(action)).map_err(|error| error.to_string())
    }

    #[test]
    fn results_and_errors_are_those_of_an_internally_tagged_enum() {
        for given in [
            json!({"command": "undrain"}),
            json!({"command": "undrain", "other": 1}),
            json!({"command": "drain", "over_ms": 5, "force": true}),
            json!({"command": "drain", "over_ms": 5}),
            json!({"command": "drain", "over_ms": "5", "force": true}),
            json!({"command": "drain", "over_ms": 5, "force": true, "other": 1}),
            json!({"command": "transfer-leader"}),
            json!({"command": "transfer-leader", "to": 70_000}),
            json!({"command": "backup-directory", "name": "a", "without": []}),
            json!({"command": "region-add", "region": "a", "active": "b", "nodes": [{"command": "undrain"}]}),
            json!({"over_ms": 5}),
        ] {
            assert_eq!(reencoded::<Action>(&given), reencoded::<Tagged>(&given), "{given}");
        }
    }

    #[test]
    fn an_unknown_action_is_named() {
        let error = reencoded::<Action>(&json!({"command": "other"})).unwrap_err();
        assert!(error.starts_with("unknown variant `other`, expected one of `drain`"), "{error}");
    }
}
