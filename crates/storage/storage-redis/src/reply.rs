//! Parsing of Redis replies.

use redis::Value;
use rookery_storage::StoreError;

/// The error for a reply of an unexpected type.
pub(crate) fn unexpected_type(value: &Value) -> StoreError {
    let kind = match value {
        Value::Nil => "nothing",
        Value::Int(_) => "a number",
        Value::BulkString(_) | Value::SimpleString(_) | Value::Okay => "a text",
        Value::Array(_) => "a list",
        _ => "something else",
    };
    StoreError::Corrupt(format!("unexpected reply from Redis: {kind}"))
}

pub(crate) fn int(value: &Value) -> Result<u64, StoreError> {
    match value {
        Value::Int(number) => u64::try_from(*number).map_err(|_| unexpected_type(value)),
        _ => Err(unexpected_type(value)),
    }
}

/// Parses a string reply that may be nil.
pub(crate) fn maybe_bytes(value: Value) -> Result<Option<Vec<u8>>, StoreError> {
    match value {
        Value::BulkString(bytes) => Ok(Some(bytes)),
        Value::SimpleString(text) => Ok(Some(text.into_bytes())),
        Value::Nil => Ok(None),
        other => Err(unexpected_type(&other)),
    }
}

pub(crate) fn bytes(value: Value) -> Result<Vec<u8>, StoreError> {
    maybe_bytes(value)?.ok_or_else(|| unexpected_type(&Value::Nil))
}

pub(crate) fn text(value: Value) -> Result<String, StoreError> {
    let bytes = bytes(value)?;
    String::from_utf8(bytes)
        .map_err(|_| StoreError::Corrupt("a Redis reply is not valid UTF-8".to_owned()))
}

/// Parses a number that was stored as text; 0 if the reply is nil.
pub(crate) fn stored_number(value: Value) -> Result<u64, StoreError> {
    match maybe_bytes(value)? {
        None => Ok(0),
        Some(bytes) => {
            let text = std::str::from_utf8(&bytes).ok();
            let number = text.and_then(|text| text.parse().ok());
            number.ok_or_else(|| StoreError::Corrupt("a stored number is invalid".to_owned()))
        }
    }
}

/// Parses an array; nil counts as empty.
pub(crate) fn list(value: Value) -> Result<Vec<Value>, StoreError> {
    match value {
        Value::Array(values) => Ok(values),
        Value::Nil => Ok(Vec::new()),
        other => Err(unexpected_type(&other)),
    }
}

/// Parses a flat array of pairs, such as the reply to `HGETALL`.
pub(crate) fn pairs(value: Value) -> Result<Vec<(Value, Value)>, StoreError> {
    let mut values = list(value)?.into_iter();
    let mut pairs = Vec::with_capacity(values.len() / 2);
    while let (Some(first), Some(second)) = (values.next(), values.next()) {
        pairs.push((first, second));
    }
    Ok(pairs)
}

/// Checks that there are exactly `N` replies, and returns them as an array.
pub(crate) fn exactly<const N: usize>(values: Vec<Value>) -> Result<[Value; N], StoreError> {
    let count = values.len();
    let odd = |_| StoreError::Corrupt(format!("Redis sent {count} replies instead of {N}"));
    values.try_into().map_err(odd)
}

/// Returns the only reply to a request with one command.
pub(crate) fn one(values: Vec<Value>) -> Result<Value, StoreError> {
    let [value] = exactly(values)?;
    Ok(value)
}
