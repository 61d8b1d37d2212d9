//! XEP-0059: Result Set Management.

use crate::ns;
use rookery_xml::Element;
use std::ops::Range;

/// The name of the `<set/>` element, which both the request and the reply use.
const NAME: &str = "set";

/// A request for one page of a result set (§2).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultSetRequest {
    /// Maximum number of items; 0 requests only the count (§2.7).
    pub max: Option<u32>,
    /// Where in the result set the requested page lies.
    pub position: PagePosition,
}

/// The position of a page in a result set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PagePosition {
    /// The first page of the result set (§2.1).
    #[default]
    First,
    /// Directly after the item with this id (§2.2).
    After(Box<str>),
    /// Directly before the item with this id (§2.3).
    Before(Box<str>),
    /// The last page of the result set (§2.5).
    Last,
    /// Starting at this index (§2.6).
    Index(u32),
}

/// Describes the page of a result set that a reply holds (§2.2).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultSetReply {
    /// The ids of the first and the last item; `None` for an empty page.
    pub bounds: Option<PageBounds>,
    /// The total number of items.
    pub count: Option<u64>,
}

/// The first and last item of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageBounds {
    /// The id of the first item.
    pub first: Box<str>,
    /// The index of the first item in the whole set.
    pub index: Option<u64>,
    /// The id of the last item.
    pub last: Box<str>,
}

/// Why a `<set/>` element is invalid. A request with such an element gets `bad-request`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResultSetError {
    /// The named field of `<set/>` does not hold a non-negative integer.
    #[error("'{0}' in the result set management <set/> is not a number")]
    NotANumber(&'static str),
    /// A child of `<set/>` occurs twice.
    #[error("<{0}/> is given twice in the result set element")]
    Repeated(&'static str),
    /// The request has more than one of `after`, `before` and `index`, which XEP-0059 leaves undefined.
    #[error("in a result set request, only one of after, before and index is allowed")]
    SeveralPositions,
    /// Only one of `<first/>` and `<last/>` is present.
    #[error("in a result set, <first/> and <last/> must both be present")]
    OneEnd,
}

impl ResultSetRequest {
    /// Parses the `<set/>` child of a request. Without one, the request is for all items.
    ///
    /// # Errors
    /// See [`ResultSetError`].
    pub fn of(request: &Element) -> Result<Self, ResultSetError> {
        match request.child(NAME, ns::RESULT_SET) {
            Some(set) => Self::parse(set),
            None => Ok(Self::default()),
        }
    }

    /// Parses a `<set/>`.
    ///
    /// # Errors
    /// See [`ResultSetError`].
    pub fn parse(set: &Element) -> Result<Self, ResultSetError> {
        // An empty `<after/>` means the first page (§2.2), and an empty `<before/>` the last (§2.5).
        let after = text(set, "after")?.map(|id| {
            if id.is_empty() {
                PagePosition::First
            } else {
                PagePosition::After(id)
            }
        });
        let before = text(set, "before")?.map(|id| {
            if id.is_empty() {
                PagePosition::Last
            } else {
                PagePosition::Before(id)
            }
        });
        let index = number(set, "index")?.map(PagePosition::Index);
        let mut places = [after, before, index].into_iter().flatten();
        let place = places.next().unwrap_or_default();
        if places.next().is_some() {
            return Err(ResultSetError::SeveralPositions);
        }
        Ok(Self {
            max: number(set, "max")?,
            position: place,
        })
    }

    /// Returns the index range in `ids` of the requested page, limited to `most` items. `None` if
    /// the request's `after` or `before` id is not in `ids`.
    pub fn select(&self, ids: &[impl AsRef<str>], most: usize) -> Option<Range<usize>> {
        let max = self.max.map_or(most, |max| most.min(max as usize));
        let place = |id: &str| ids.iter().position(|other| other.as_ref() == id);
        let start = match &self.position {
            PagePosition::First => 0,
            PagePosition::After(id) => place(id)? + 1,
            PagePosition::Index(index) => (*index as usize).min(ids.len()),
            PagePosition::Before(id) => {
                let end = place(id)?;
                return Some(end.saturating_sub(max)..end);
            }
            PagePosition::Last => ids.len().saturating_sub(max),
        };
        Some(start..start.saturating_add(max).min(ids.len()))
    }

    /// The `<set/>` element.
    pub fn to_element(&self) -> Element {
        let mut set = Element::new(NAME, ns::RESULT_SET);
        if let Some(max) = self.max {
            set.push(child("max", &max.to_string()));
        }
        match &self.position {
            PagePosition::First => {}
            PagePosition::After(id) => set.push(child("after", id)),
            PagePosition::Before(id) => set.push(child("before", id)),
            PagePosition::Last => set.push(child("before", "")),
            PagePosition::Index(index) => set.push(child("index", &index.to_string())),
        }
        set
    }
}

impl ResultSetReply {
    /// Parses a `<set/>`.
    ///
    /// # Errors
    /// See [`ResultSetError`].
    pub fn parse(set: &Element) -> Result<Self, ResultSetError> {
        let index = match set.child("first", ns::RESULT_SET) {
            Some(first) => match first.attribute("index") {
                Some(index) => Some(digits(index, "index")?),
                None => None,
            },
            None => None,
        };
        let ends = match (text(set, "first")?, text(set, "last")?) {
            (Some(first), Some(last)) => Some(PageBounds { first, index, last }),
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => return Err(ResultSetError::OneEnd),
        };
        let count = match text(set, "count")? {
            Some(count) => Some(digits(&count, "count")?),
            None => None,
        };
        Ok(Self {
            bounds: ends,
            count,
        })
    }

    /// The `<set/>` element.
    pub fn to_element(&self) -> Element {
        let mut set = Element::new(NAME, ns::RESULT_SET);
        if let Some(PageBounds { first, index, last }) = &self.bounds {
            let mut first = child("first", first);
            if let Some(index) = index {
                first.set_attribute("index", index.to_string());
            }
            set.push(first);
            set.push(child("last", last));
        }
        if let Some(count) = self.count {
            set.push(child("count", &count.to_string()));
        }
        set
    }
}

fn child(name: &'static str, text: &str) -> Element {
    Element::new(name, ns::RESULT_SET).with_text(text)
}

/// Returns the text of the child of `set` with this name, if there is one. Fails if there are several.
fn text(set: &Element, name: &'static str) -> Result<Option<Box<str>>, ResultSetError> {
    let mut named = set
        .children()
        .filter(|child| child.is(name, ns::RESULT_SET));
    let first = named.next();
    if named.next().is_some() {
        return Err(ResultSetError::Repeated(name));
    }
    Ok(first.map(|child| child.text().trim().into()))
}

/// Parses the number in the only child of this name, saturating on overflow.
fn number(set: &Element, name: &'static str) -> Result<Option<u32>, ResultSetError> {
    let Some(text) = text(set, name)? else {
        return Ok(None);
    };
    let number = digits(&text, name)?;
    Ok(Some(u32::try_from(number).unwrap_or(u32::MAX)))
}

/// Parses a non-negative number.
fn digits(text: &str, name: &'static str) -> Result<u64, ResultSetError> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(ResultSetError::NotANumber(name));
    }
    Ok(text.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(content: &str) -> Result<ResultSetRequest, ResultSetError> {
        let xml = format!("<set xmlns='http://jabber.org/protocol/rsm'>{content}</set>");
        ResultSetRequest::parse(&Element::parse_str(&xml).unwrap())
    }

    #[test]
    fn requests_of_s2_are_read() {
        let request = |max, place| {
            Ok(ResultSetRequest {
                max,
                position: place,
            })
        };
        let rows = [
            ("<max>10</max>", request(Some(10), PagePosition::First)),
            (
                "<max>10</max><after>peterpan@neverland.lit</after>",
                request(
                    Some(10),
                    PagePosition::After("peterpan@neverland.lit".into()),
                ),
            ),
            (
                "<max>10</max><before>peter@pixyland.org</before>",
                request(Some(10), PagePosition::Before("peter@pixyland.org".into())),
            ),
            (
                "<max>10</max><before/>",
                request(Some(10), PagePosition::Last),
            ),
            (
                "<max>10</max><index>371</index>",
                request(Some(10), PagePosition::Index(371)),
            ),
            ("<max>0</max>", request(Some(0), PagePosition::First)),
            ("", request(None, PagePosition::First)),
            ("<after/>", request(None, PagePosition::First)),
            (
                "<max>99999999999999999999999</max>",
                request(Some(u32::MAX), PagePosition::First),
            ),
        ];
        for (content, expected) in rows {
            assert_eq!(parse(content), expected, "{content}");
        }
    }

    #[test]
    fn invalid_paging_requests_are_rejected() {
        let rows = [
            ("<max>ten</max>", ResultSetError::NotANumber("max")),
            ("<max/>", ResultSetError::NotANumber("max")),
            ("<max>-1</max>", ResultSetError::NotANumber("max")),
            ("<index>+1</index>", ResultSetError::NotANumber("index")),
            ("<max>1</max><max>1</max>", ResultSetError::Repeated("max")),
            (
                "<after>a</after><after>a</after>",
                ResultSetError::Repeated("after"),
            ),
            (
                "<after>a</after><before>b</before>",
                ResultSetError::SeveralPositions,
            ),
            (
                "<index>0</index><before/>",
                ResultSetError::SeveralPositions,
            ),
        ];
        for (content, expected) in rows {
            assert_eq!(parse(content), Err(expected), "{content}");
        }
    }

    #[test]
    fn a_request_without_a_set_asks_for_everything() {
        let query = Element::parse_str("<query xmlns='jabber:iq:search'/>").unwrap();
        assert_eq!(
            ResultSetRequest::of(&query),
            Ok(ResultSetRequest::default())
        );
    }

    #[test]
    fn results_of_s2_2_read_and_write() {
        let page = ResultSetReply {
            bounds: Some(PageBounds {
                first: "stpeter@jabber.org".into(),
                index: Some(0),
                last: "peterpan@neverland.lit".into(),
            }),
            count: Some(800),
        };
        let xml = "<set xmlns='http://jabber.org/protocol/rsm'><first index='0'>stpeter@jabber.org</first>\
            <last>peterpan@neverland.lit</last><count>800</count></set>";
        assert_eq!(page.to_element().to_bytes(""), xml.as_bytes());
        assert_eq!(
            ResultSetReply::parse(&Element::parse_str(xml).unwrap()),
            Ok(page)
        );
        let empty = ResultSetReply {
            bounds: None,
            count: Some(790),
        };
        assert_eq!(ResultSetReply::parse(&empty.to_element()), Ok(empty));
        let half = "<set xmlns='http://jabber.org/protocol/rsm'><first>a</first></set>";
        assert_eq!(
            ResultSetReply::parse(&Element::parse_str(half).unwrap()),
            Err(ResultSetError::OneEnd)
        );
    }

    fn id() -> impl Strategy<Value = Box<str>> {
        "[!-~]{1,20}".prop_map(Into::into)
    }

    proptest! {
        #[test]
        fn paging_requests_round_trip(max: Option<u32>, place in prop_oneof![
            Just(PagePosition::First), Just(PagePosition::Last), id().prop_map(PagePosition::After), id().prop_map(PagePosition::Before),
            any::<u32>().prop_map(PagePosition::Index),
        ]) {
            let request = ResultSetRequest { max, position: place };
            prop_assert_eq!(ResultSetRequest::parse(&request.to_element()), Ok(request));
        }

        #[test]
        fn results_round_trip(ends in prop::option::of((id(), any::<Option<u64>>(), id())), count: Option<u64>) {
            let ends = ends.map(|(first, index, last)| PageBounds { first, index, last });
            let result = ResultSetReply { bounds: ends, count };
            prop_assert_eq!(ResultSetReply::parse(&result.to_element()), Ok(result));
        }
    }
}
