//! Parses the header values that SIP, MIME and CPIM share: a value or an address, followed by parameters.

/// A header value such as `text/plain; charset=utf-8` or `"Romeo" <sip:romeo@example.net>;tag=1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderValue<'a> {
    /// The header value without its parameters. For `"Name" <uri>`, this is only the URI.
    pub value: &'a str,
    parameters: &'a str,
}

impl<'a> HeaderValue<'a> {
    /// Splits a header value into its main value and its parameters. Never fails.
    pub fn parse(text: &'a str) -> Self {
        let (value, parameters) = split_unquoted(text, ';');
        let address = split_unquoted(value, '<').1;
        let address = address.and_then(|it| it.trim_end().strip_suffix('>'));
        Self {
            value: address.unwrap_or(value).trim(),
            parameters: parameters.unwrap_or_default(),
        }
    }

    /// Whether the value is `expected`, ignoring case and the whitespace around a slash (RFC 3261 §25.1).
    pub fn is(&self, expected: &str) -> bool {
        match (self.value.split_once('/'), expected.split_once('/')) {
            (Some((kind, subtype)), Some(expected)) => {
                kind.trim_end().eq_ignore_ascii_case(expected.0)
                    && subtype.trim_start().eq_ignore_ascii_case(expected.1)
            }
            _ => self.value.eq_ignore_ascii_case(expected),
        }
    }

    /// The parameters as they were written, such as `tag=1` or `rport`.
    pub fn parameters(&self) -> impl Iterator<Item = &'a str> {
        split(self.parameters, ';')
    }

    /// The value of a parameter, without quotes.
    pub fn parameter(&self, name: &str) -> Option<&'a str> {
        let mut parameters = self.parameters().filter_map(|it| it.split_once('='));
        let (_, value) = parameters.find(|(it, _)| it.trim().eq_ignore_ascii_case(name))?;
        Some(value.trim().trim_matches('"'))
    }
}

/// The items of a comma-separated header value (RFC 3261 §7.3.1).
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    split(text, ',')
}

fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    let items = std::iter::from_fn(move || {
        let (item, after) = split_unquoted(rest?, separator);
        rest = after;
        Some(item.trim())
    });
    items.filter(|item| !item.is_empty())
}

/// Splits at the first `separator` that is neither in a quoted string nor in angle brackets.
pub(crate) fn split_unquoted(text: &str, separator: char) -> (&str, Option<&str>) {
    let (mut closing, mut is_escaped) = (None, false);
    let is_separator = |character| {
        match (closing, character) {
            _ if is_escaped => is_escaped = false,
            (Some('"'), '\\') => is_escaped = true,
            (Some(end), _) if character == end => closing = None,
            (None, _) if character == separator => return true,
            (None, '"') => closing = Some('"'),
            (None, '<') => closing = Some('>'),
            _ => {}
        }
        false
    };
    let split = text.split_once(is_separator);
    split.map_or((text, None), |(before, after)| (before, Some(after)))
}
