//! Commands for single fields of a vCard (XEP-0054).

use std::hash::{BuildHasher as _, RandomState};

use rookery_admin::AdminError;
use rookery_xml::Element;
use tokio::sync::{Mutex, MutexGuard};

use super::prelude::*;

const VCARD: &str = "vcard-temp";
const LOCKS: usize = 32;

/// Serialises a node's changes to one vCard, because backends set its fields concurrently.
#[derive(Debug, Default)]
pub(crate) struct VcardLocks {
    hasher: RandomState,
    locks: [Mutex<()>; LOCKS],
}

/// The place of a value in a vCard.
#[derive(Clone, Copy)]
struct FieldPath<'a> {
    name: &'a str,
    /// The child with the value.
    child: Option<&'a str>,
    /// The empty child that tells telephone numbers apart, such as `CELL`.
    marker: Option<&'a str>,
}

pub(super) async fn get_vcard(call: &Call) -> CommandResult<Reply> {
    Ok(Reply::Named("content", value(call).await?.into()))
}

/// Despite its name, ejabberd lists only the first value.
pub(super) async fn get_vcard2_multi(call: &Call) -> CommandResult<Reply> {
    Ok(Reply::Json(vec![value(call).await?].into()))
}

/// The first value of the requested field. Fails if there is none.
async fn value(call: &Call) -> CommandResult<String> {
    let path = FieldPath::of(call)?;
    let card = read(call)
        .await?
        .filter(|it| it.children().next().is_some());
    let card = card.ok_or_else(|| CommandError::bad_request("error_no_vcard_found"))?;
    (path.get(&card)).ok_or_else(|| CommandError::bad_request("error_no_value_found_in_vcard"))
}

pub(super) async fn get_vcard2(call: &Call) -> CommandResult<Reply> {
    get_vcard(call).await
}

pub(super) async fn set_vcard(call: &Call) -> CommandResult<Reply> {
    change(call, FieldPath::of(call)?, call.arguments.text("content")?).await
}

pub(super) async fn set_vcard2(call: &Call) -> CommandResult<Reply> {
    set_vcard(call).await
}

pub(super) async fn set_nickname(call: &Call) -> CommandResult<Reply> {
    change(
        call,
        FieldPath::new("NICKNAME", None)?,
        call.arguments.text("nickname")?,
    )
    .await
}

async fn read(call: &Call) -> CommandResult<Option<Element>> {
    let answer = call
        .perform("show_vcard", json!({ "jid": call.arguments.user()? }))
        .await
        .unless(NO_ACCOUNT)?;
    let card = answer
        .map(|it| Element::parse_str(it.text("xml")))
        .transpose();
    card.map_err(|error| AdminError::failed(format!("cannot read the vCard: {error}")).into())
}

async fn change(call: &Call, path: FieldPath<'_>, content: &str) -> CommandResult<Reply> {
    let jid = call.arguments.user()?;
    let _lock = call.vcard_locks.lock(&jid).await;
    let Some(card) = read(call).await? else {
        return Ok(Reply::Code(false));
    };
    let xml = path.set(card, content).to_bytes("");
    call.perform(
        "set_vcard",
        json!({ "jid": jid, "xml": String::from_utf8_lossy(&xml) }),
    )
    .await?;
    Ok(Reply::DONE)
}

impl VcardLocks {
    async fn lock(&self, account: &str) -> Option<MutexGuard<'_, ()>> {
        let [hash, ..] = self.hasher.hash_one(account).to_le_bytes();
        Some(self.locks.get(usize::from(hash) % LOCKS)?.lock().await)
    }
}

impl<'a> FieldPath<'a> {
    fn of(call: &'a Call) -> CommandResult<Self> {
        Self::new(
            call.arguments.text("name")?,
            call.arguments.optional("subname")?,
        )
    }

    fn new(name: &'a str, subname: Option<&'a str>) -> CommandResult<Self> {
        let is_name = |text: &str| {
            text.starts_with(|it: char| it.is_ascii_alphabetic())
                && text
                    .chars()
                    .all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
        };
        if !is_name(name) || !subname.is_none_or(is_name) {
            return Err(invalid(
                "name or subname",
                "must be the name of an XML element",
            ));
        }
        let marker = subname.filter(|it| name == "TEL" && *it != "NUMBER");
        Ok(Self {
            name,
            child: marker.map(|_| "NUMBER").or(subname),
            marker,
        })
    }

    fn matches(self, field: &Element) -> bool {
        field.is(self.name, VCARD)
            && self
                .marker
                .is_none_or(|it| field.child(it, VCARD).is_some())
    }

    fn get(self, card: &Element) -> Option<String> {
        let field = card.children().find(|it| self.matches(it))?;
        let value = (self.child).map_or(Some(field), |child| field.child(child, VCARD))?;
        Some(value.text().into_owned())
    }

    fn set(self, card: Element, content: &str) -> Element {
        let element = |name: &str| Element::new(name.to_owned(), VCARD);
        let mut fields: Vec<_> = card.into_children().collect();
        if !fields.iter().any(|it| self.matches(it)) {
            fields.push(
                self.marker
                    .into_iter()
                    .map(element)
                    .fold(element(self.name), Element::with_child),
            );
        }
        match (fields.iter_mut().find(|it| self.matches(it)), self.child) {
            (Some(field), Some(child)) => {
                field.retain_children(|it| it.name() != child);
                field.push(element(child).with_text(content));
            }
            (Some(field), None) => *field = element(self.name).with_text(content),
            (None, _) => {}
        }
        fields
            .into_iter()
            .fold(element("vCard"), Element::with_child)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_a_field_keeps_the_others() {
        let paths = [
            ("FN", None),
            ("N", Some("GIVEN")),
            ("N", Some("FAMILY")),
            ("TEL", Some("CELL")),
            ("TEL", Some("WORK")),
        ]
        .map(|(name, subname)| FieldPath::new(name, subname).unwrap());
        let mut card = Element::new("vCard", VCARD);
        for (index, path) in paths.iter().chain(&paths).enumerate() {
            card = path.set(card, &index.to_string());
        }
        assert_eq!(
            paths.map(|it| it.get(&card).unwrap_or_default()),
            ["5", "6", "7", "8", "9"]
        );
        assert_eq!(card.children().count(), 4);
    }

    #[test]
    fn a_name_cannot_hold_markup() {
        for name in ["", "1", "a b", "a/><b", "x:y"] {
            assert!(
                FieldPath::new(name, None).is_err() && FieldPath::new("N", Some(name)).is_err()
            );
        }
    }
}
