//! Lua values, as Prosody's files and the JSON in its SQL tables hold them.

use std::borrow::Cow;
use std::time::Duration;

/// Stands for the key `[false]`, under which a store keeps metadata beside JIDs.
pub(crate) const METADATA: &str = "";

/// Why a value is unreadable. It never quotes the value.
pub(crate) type Invalid = &'static str;

/// A table's key and its value.
pub(crate) type Field<'a> = (Cow<'a, str>, Value<'a>);

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(Cow<'a, [u8]>),
    Table {
        array: Vec<Value<'a>>,
        /// Sorted, because Lua's order changes whenever Prosody saves the table.
        fields: Vec<Field<'a>>,
    },
}

/// Collects the entries of a table.
#[derive(Default)]
pub(crate) struct TableBuilder<'a> {
    array: Vec<Value<'a>>,
    /// COMPAT: Prosody 0.10 writes the indexes of arrays, in any order.
    indexed: Vec<(f64, Value<'a>)>,
    fields: Vec<Field<'a>>,
}

/// Converts Unix seconds, which have a fraction since Prosody 13.
pub(crate) fn milliseconds(seconds: f64) -> Option<u64> {
    // The nearest float may be slightly below the millisecond that was meant.
    let time = Duration::try_from_secs_f64(seconds + 5e-7).ok()?;
    time.as_millis().try_into().ok()
}

// === impl Value ===

impl<'a> Value<'a> {
    /// The value of a field; `Nil` if there is none.
    pub(crate) fn get(&self, key: &str) -> &Self {
        let found = self.fields().find(|(name, _)| *name == key);
        found.map_or(&Value::Nil, |(_, value)| value)
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = (&str, &Value<'a>)> {
        let fields = match self {
            Self::Table { fields, .. } => fields.as_slice(),
            _ => &[],
        };
        fields.iter().map(|(key, value)| (&**key, value))
    }

    /// The members of a set: the keys that have a true value.
    pub(crate) fn members(&self) -> impl Iterator<Item = String> {
        self.fields()
            .filter(|(key, value)| *key != METADATA && value.is_true())
            .map(|(key, _)| key.to_owned())
    }

    pub(crate) fn array(&self) -> &[Self] {
        match self {
            Self::Table { array, .. } => array,
            _ => &[],
        }
    }

    pub(crate) fn is_table(&self) -> bool {
        matches!(self, Self::Table { .. })
    }

    /// Whether Lua takes the value for true.
    pub(crate) fn is_true(&self) -> bool {
        !matches!(self, Self::Nil | Self::Boolean(false))
    }

    pub(crate) fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::String(bytes) => Some(bytes),
            _ => None,
        }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        str::from_utf8(self.bytes()?).ok()
    }

    /// A string or a number as text. `10000.0` becomes `10000`.
    pub(crate) fn text(&self) -> Option<String> {
        match self {
            Self::Number(number) => Some(number.to_string()),
            _ => self.as_str().map(str::to_owned),
        }
    }

    /// A time in Unix milliseconds.
    pub(crate) fn time(&self) -> Option<u64> {
        match self {
            Self::Number(seconds) => milliseconds(*seconds),
            _ => None,
        }
    }
}

impl From<String> for Value<'_> {
    fn from(text: String) -> Self {
        Self::String(text.into_bytes().into())
    }
}

// === impl TableBuilder ===

impl<'a> TableBuilder<'a> {
    pub(crate) fn push(&mut self, value: Value<'a>) {
        self.array.push(value);
    }

    pub(crate) fn insert(&mut self, key: Value<'a>, value: Value<'a>) -> Result<(), Invalid> {
        let key = match key {
            Value::Number(index) => {
                self.indexed.push((index, value));
                return Ok(());
            }
            Value::Boolean(false) => Some(METADATA.into()),
            Value::String(Cow::Borrowed(key)) => str::from_utf8(key).ok().map(Cow::from),
            Value::String(Cow::Owned(key)) => String::from_utf8(key).ok().map(Cow::from),
            _ => None,
        };
        self.fields.push((key.ok_or("invalid table key")?, value));
        Ok(())
    }

    /// Adds all entries of another table.
    pub(crate) fn merge(&mut self, other: Value<'a>) {
        if let Value::Table { array, fields } = other {
            self.array.extend(array);
            self.fields.extend(fields);
        }
    }

    pub(crate) fn finish(self) -> Value<'a> {
        let Self {
            mut array,
            mut indexed,
            mut fields,
        } = self;
        indexed.sort_by(|a, b| a.0.total_cmp(&b.0));
        array.extend(indexed.into_iter().map(|(_, value)| value));
        // As in Lua, the last value of a repeated key counts.
        fields.reverse();
        fields.sort_by(|a, b| a.0.cmp(&b.0));
        fields.dedup_by(|a, b| a.0 == b.0);
        fields.retain(|(_, value)| !matches!(value, Value::Nil));
        Value::Table { array, fields }
    }
}
