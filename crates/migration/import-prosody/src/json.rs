//! Decodes the tables that Prosody's `util.json` has encoded.

use serde_json::Value as Json;

use crate::lua::{MAX_VALUES, TOO_LARGE};
use crate::value::{Invalid, TableBuilder, Value};

pub(crate) fn parse(text: &[u8]) -> Result<Value<'static>, Invalid> {
    if memchr::memchr3_iter(b',', b'[', b'{', text).count() > MAX_VALUES {
        return Err(TOO_LARGE);
    }
    convert(serde_json::from_slice(text).map_err(|_| "invalid JSON")?)
}

fn convert(json: Json) -> Result<Value<'static>, Invalid> {
    let mut table = TableBuilder::default();
    match json {
        Json::Null => return Ok(Value::Nil),
        Json::Bool(flag) => return Ok(Value::Boolean(flag)),
        Json::Number(number) => return Ok(number.as_f64().map_or(Value::Nil, Value::Number)),
        Json::String(text) => return Ok(text.into()),
        Json::Array(_) => add(&mut table, "__array".into(), json)?,
        Json::Object(members) => {
            for (key, value) in members {
                add(&mut table, key, value)?;
            }
        }
    }
    Ok(table.finish())
}

fn add(table: &mut TableBuilder<'_>, key: String, value: Json) -> Result<(), Invalid> {
    match (key.as_str(), value) {
        ("__array", Json::Array(values)) => {
            for value in values {
                table.push(convert(value)?);
            }
        }
        // The keys that are not strings, each followed by its value.
        ("__hash", Json::Array(pairs)) => {
            let mut pairs = pairs.into_iter();
            while let (Some(key), Some(value)) = (pairs.next(), pairs.next()) {
                table.insert(convert(key)?, convert(value)?)?;
            }
        }
        (_, value) => table.insert(key.into(), convert(value)?)?,
    }
    Ok(())
}
