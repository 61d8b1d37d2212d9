//! Writes the result of a command. ejabberd's lists have no pages, so they are streamed.

use rookery_admin::ErrorCode;
use serde_json::{Value, json};

use crate::call::{Call, Fields as _};
use crate::error::{CommandResult, Translate as _};

/// The largest page that operations return.
pub(crate) const PAGE: usize = 1000;

/// Turns a row of an operation into any number of a list's items.
type RowMapper = Box<dyn Fn(&Call, &Value) -> Vec<Value> + Send + Sync>;

/// The result of a command.
pub(crate) enum Reply {
    /// `0` for success or yes, `1` for no.
    Code(bool),
    /// A single value, which version 0 wraps in an object with this key.
    Named(&'static str, Value),
    Json(Value),
    List(Pages, RowMapper),
}

/// Reads the pages of an operation.
pub(crate) struct Pages {
    operation: &'static str,
    /// The answer's field with the rows.
    field: &'static str,
    /// The request for the next page; `None` after the last.
    request: Option<Value>,
    /// The causes for which the first page is empty instead of an error.
    empty_if: &'static [ErrorCode],
}

/// A part of a response's body.
pub struct Chunk {
    /// JSON text, which is never empty.
    pub json: String,
    /// The rest of a list.
    pub rest: Option<Remainder>,
}

/// The part of a list that has not been read.
pub struct Remainder {
    call: Call,
    pages: Pages,
    items: RowMapper,
    is_started: bool,
}

impl Reply {
    pub(crate) const DONE: Self = Self::Code(true);

    pub(crate) async fn into_first_chunk(self, call: Call) -> CommandResult<Chunk> {
        let value = match self {
            Self::Code(is_yes) => u8::from(!is_yes).into(),
            Self::Named(name, value) if call.version == 0 => json!({ name: value }),
            Self::Named(_, value) | Self::Json(value) => value,
            Self::List(pages, items) => {
                let list = Remainder {
                    call,
                    pages,
                    items,
                    is_started: false,
                };
                return list.read().await;
            }
        };
        Ok(Chunk {
            json: value.to_string(),
            rest: None,
        })
    }
}

impl Pages {
    pub(crate) fn new(operation: &'static str, field: &'static str, request: Value) -> Self {
        Self {
            operation,
            field,
            request: Some(request),
            empty_if: &[],
        }
    }

    pub(crate) fn empty_if(self, empty_if: &'static [ErrorCode]) -> Self {
        Self { empty_if, ..self }
    }

    /// Replies with the items that `items` makes of each row.
    pub(crate) fn reply<Items: IntoIterator<Item = Value>>(
        self,
        items: impl Fn(&Call, &Value) -> Items + Send + Sync + 'static,
    ) -> Reply {
        Reply::List(
            self,
            Box::new(move |call, row| items(call, row).into_iter().collect()),
        )
    }

    /// Replies with one field of each row.
    pub(crate) fn column(self, name: &'static str) -> Reply {
        self.reply(move |_, row| [row.field(name).clone()])
    }

    /// Reads the rows of the next page; `None` after the last.
    pub(crate) async fn next(&mut self, call: &Call) -> CommandResult<Option<Vec<Value>>> {
        let Some(Value::Object(mut request)) = self.request.take() else {
            return Ok(None);
        };
        let answer = call.perform(self.operation, request.clone().into()).await;
        let answer = answer
            .unless(std::mem::take(&mut self.empty_if))?
            .unwrap_or_default();
        if let Some(next) = answer.field("next").as_str() {
            request.insert("after".to_owned(), next.into());
            self.request = Some(request.into());
        }
        Ok(Some(answer.rows(self.field).to_vec()))
    }
}

impl Remainder {
    /// Reads pages until one has items or the list ends.
    pub async fn read(mut self) -> CommandResult<Chunk> {
        let mut json = String::new();
        while json.is_empty()
            && let Some(rows) = self.pages.next(&self.call).await?
        {
            for item in rows.iter().flat_map(|row| (self.items)(&self.call, row)) {
                json.push(if self.is_started { ',' } else { '[' });
                json.push_str(&item.to_string());
                self.is_started = true;
            }
        }
        if self.pages.request.is_some() {
            return Ok(Chunk {
                json,
                rest: Some(self),
            });
        }
        json.push_str(if self.is_started { "]" } else { "[]" });
        Ok(Chunk { json, rest: None })
    }
}
